//! The credential that each method needs (S-42).
//!
//! A method of `drover.admin.v1` declares it with the option `needs`, or the build fails. If the option cannot be
//! parsed, the method cannot be called and a test fails.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use drover_core::access::Permission;
use drover_proto::admin;

/// The credential that a method needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rule {
    /// None. The method reveals no ids, keys or payloads.
    Open,
    /// None. The method gives a person a credential, and has its own limits against guessing.
    SignIn,
    /// The bootstrap token of a node, while the cluster is being made: there are no policies yet.
    Bootstrap,
    /// A known join token. Whether it is still valid is checked later.
    JoinToken,
    /// A user or a policy with one of these permissions, or with a permission that includes one of them.
    Policy(Vec<Permission>),
}

/// The standard services of gRPC. No option makes one of our own methods open.
const OPEN: [&str; 5] = [
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/List",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

static RULES: LazyLock<BTreeMap<&str, Rule>> = LazyLock::new(|| {
    let declared = admin::METHODS.iter().filter_map(|(path, needs)| Some((*path, parse(needs)?)));
    declared.chain(OPEN.map(|path| (path, Rule::Open))).collect()
});

/// The rule of a method, by its HTTP/2 path. `None` if there is no such method.
pub(crate) fn rule(path: &str) -> Option<&'static Rule> {
    RULES.get(path)
}

fn parse(needs: &str) -> Option<Rule> {
    let permission = |name| Permission::ALL.into_iter().find(|known| known.name() == name);
    match needs {
        "nothing" => Some(Rule::SignIn),
        "bootstrap-token" => Some(Rule::Bootstrap),
        // The method checks the permissions that the kind of definition declares.
        "by-kind" => Some(Rule::Policy(Permission::ALL.into())),
        "join-token" => Some(Rule::JoinToken),
        _ => needs.split(" or ").map(permission).collect::<Option<_>>().map(Rule::Policy),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn every_method_of_the_public_package_has_a_rule_that_asks_for_something() {
        let set = prost_types::FileDescriptorSet::decode(admin::DESCRIPTORS)
            .expect("the descriptors are our own");
        let mut count = 0;
        for service in set.file.iter().flat_map(|file| &file.service) {
            for method in &service.method {
                let path = format!("/drover.admin.v1.{}/{}", service.name(), method.name());
                let rule = rule(&path);
                assert!(rule.is_some_and(|rule| *rule != Rule::Open), "{path} has {rule:?}");
                assert_eq!(rule == Some(&Rule::SignIn), service.name() == "SignIn", "{path}");
                count += 1;
            }
        }
        assert!(count >= 33, "the descriptors lost methods");
        assert_eq!(RULES.len(), count + OPEN.len());
    }

    #[test]
    fn an_option_with_a_mistake_allows_nothing() {
        for needs in ["", "open", "service-reed", "service-read or ", "service-read or join-token"]
        {
            assert_eq!(parse(needs), None, "{needs:?}");
        }
    }
}
