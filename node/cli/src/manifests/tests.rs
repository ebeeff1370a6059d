//! Tests plans without a hub: their order, their secrets, and the changes that they refuse.

use super::folder::File;
use super::*;

const OWNER: &str = r#"{"permissions":["cluster-admin"],"primaryKey":"AAAAAAAAAAAAAAAAAAAAAAAA","secondaryKey":"AAAAAAAAAAAAAAAAAAAAAAAA"}"#;

fn parsed(title: &str, text: &str) -> (Id, Object) {
    let (kind, name) = title.split_once('/').expect("it has a kind");
    let kind = kinds::parse(kind).expect("it has files");
    ((kind, name.to_owned()), parse_object(text.as_bytes()).expect("it is JSON"))
}

/// The plan of the policy `me`, with `--prune`.
fn planned(hub: &[(&str, &str)], files: &[(&str, &str)], variables: &[(&str, &str)]) -> Plan {
    let hub = hub.iter().map(|(title, text)| parsed(title, text));
    let stored = hub.map(|(id, document)| (id, ("7".to_owned(), document))).collect();
    let files = files.iter().map(|&(title, text)| {
        let (id, document) = parsed(title, text);
        (id, File { path: title.to_owned(), text: text.to_owned(), document })
    });
    let environment =
        |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    let mut plan = Plan::new(files.collect(), &stored, &kinds::chosen(&[]), &environment);
    checks::spare(&mut plan, &(Kind::Policy, "me".to_owned()));
    checks::rehearse(&mut plan, &stored);
    plan
}

fn actions(plan: &Plan) -> Vec<String> {
    plan.steps.iter().map(|it| format!("{} {} if {}", it.action(), it.title(), it.etag)).collect()
}

#[test]
fn steps_wait_for_those_that_they_need_and_name_the_version_that_they_replace() {
    let authority = r#"{"certificate":"AAAA","verified":true}"#;
    let group = r#"{"attestation":{"type":"x509","x509":{"caReferences":{"primary":"new"}}}}"#;
    let files = [("enrollment-group/line", group), ("authority/new", authority)];
    let plan = planned(&[("authority/old", authority)], &files, &[]);
    let expected = [
        "delete authority/old if 7",
        "create authority/new if 0",
        "create enrollment-group/line if 0",
    ];
    assert_eq!(actions(&plan), expected);
    let problems = planned(&[], &files[..1], &[]).problems;
    assert!(problems.len() == 1 && problems[0].starts_with("enrollment-group/line:1: "));
}

#[test]
fn the_caller_is_never_locked_out() {
    let hub = [("policy/me", OWNER), ("policy/other", OWNER)];
    assert_eq!(actions(&planned(&hub, &[], &[])), ["delete policy/other if 7"]);
    let problems = |mine, variables: &[(&str, &str)]| {
        planned(&hub, &[("policy/me", mine), hub[1]], variables).problems.concat()
    };
    assert_eq!(problems(r#"{"permissions":["cluster-admin","service-read"]}"#, &[]), "");
    assert!(problems(r#"{"permissions":["service-read"]}"#, &[]).contains("lock you out"));
    let key = [("DROVER_SECRET_POLICY_ME_PRIMARYKEY", "BBBBBBBBBBBBBBBBBBBBBBBB")];
    assert!(problems(r#"{"permissions":["cluster-admin"]}"#, &key).contains("lock you out"));
}

#[test]
fn what_a_file_leaves_out_is_generated_once() {
    let group = r#"{"attestation":{"type":"symmetricKey"}}"#;
    let policy = r#"{"permissions":["service-read"]}"#;
    for file in [("issuer/ca", "{}"), ("enrollment-group/line", group), ("policy/reader", policy)] {
        let first = planned(&[], &[file], &[]);
        assert!(first.problems.is_empty() && first.missing.is_empty(), "{first:?}");
        let stored = first.steps[0].document().expect("it is a put");
        assert_eq!(planned(&[(file.0, stored.as_str())], &[file], &[]).unchanged, 1, "{}", file.0);
    }
}

#[test]
fn a_variable_serves_one_secret_at_the_address_in_the_file() {
    let route = r#"{"url":"https://erp/in?code=<secret>"}"#;
    let plan =
        |files: &[(&str, &str)], url| planned(&[], files, &[("DROVER_SECRET_ROUTE_A_B_URL", url)]);
    let files = [("route/a--b", route), ("route/a.b", route)];
    let good = plan(&files[..1], "https://erp/in?code=s3");
    assert!(good.problems.is_empty() && good.missing.is_empty(), "{good:?}");
    assert!(!good.steps[0].json().to_string().contains("s3"));
    assert!(plan(&files[..1], "https://other/in?code=s3").problems[0].contains("whole URL"));
    assert!(plan(&files, "https://erp/in?code=s3").problems[0].contains("another secret"));
}
