//! Tests the limits of uploads, the end of their addresses, and the names of their files.

use std::fs;

use anyhow::{Context as _, Result};
use drover_chaos::sas;
use drover_tests::certificates::Authority;
use drover_tests::clients::HOST;
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs};
use tokio::process::Command;

use crate::https::{begin, report, told, with_files};
use crate::revocation::{KEY, OTHER_KEY, run};

pub(crate) async fn device(nodes: &Nodes, id: &str) -> Result<Https> {
    let key = nodes.admin(0)?.create_device(id).await?;
    Https::log_in(nodes.https(0), &nodes.tls()?, id, &key).await
}

async fn put(client: &mut Https, path: &str, body: &[u8]) -> Result<u16> {
    Ok(client.ask(&format!("PUT {path}"), &[], body).await?.status)
}

/// A transfer that the hub has begun to read. One byte is missing.
async fn stalled(nodes: &Nodes, path: &str) -> Result<Https> {
    let mut client = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    client
        .begin(&format!("PUT {path}"), &["Content-Length: 70001", "Expect: 100-continue"])
        .await?;
    assert_eq!(client.answer().await?.status, 100);
    client.write(&vec![0; 70_000]).await?;
    Ok(client)
}

#[tokio::test]
async fn disabling_a_device_ends_its_addresses_and_its_running_transfer() -> Result<()> {
    let (nodes, folder) = with_files(1).await?;
    let mut camera = device(&nodes, "camera").await?;
    let (_, path) = begin(&mut camera, "camera", "a").await?;
    let mut running = stalled(&nodes, &path).await?;
    run(&nodes, "devices disable camera").await?;
    running.write(b"x").await?;
    assert_eq!(running.answer().await?.status, 403);
    run(&nodes, "devices enable camera").await?;
    assert_eq!(put(&mut camera, &path, b"x").await?, 403);
    assert!(!folder.path().join("camera/a").exists());
    Ok(())
}

#[tokio::test]
async fn an_address_ends_with_the_policy_key_or_the_authority_of_its_login() -> Result<()> {
    let (nodes, _folder) = with_files(1).await?;
    let policy = "policies put gateway --permissions device-connect --primary-key";
    run(&nodes, &format!("{policy} {KEY}")).await?;
    let mut own = device(&nodes, "camera").await?;
    let mut gateway = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    gateway.token = Some(sas::token(&format!("{HOST}/devices/camera"), KEY, Some("gateway"))?);
    let factory = Authority::new("factory")?;
    nodes.admin(0)?.register_authority("factory", &factory).await?;
    run(&nodes, "devices create meter --ca-signed").await?;
    let mut meter =
        Https::connect(nodes.https(0), &factory.sign("meter")?.tls(&nodes.ca())?).await?;
    let mut paths = Vec::new();
    for (client, id) in [(&mut own, "camera"), (&mut gateway, "camera"), (&mut meter, "meter")] {
        paths.push(begin(client, id, "a").await?.1);
    }
    for (line, statuses) in [
        ("devices list", [201, 201, 201]),
        (&format!("{policy} {OTHER_KEY}"), [201, 403, 201]),
        ("authorities disable factory", [201, 403, 403]),
    ] {
        run(&nodes, line).await?;
        for (path, status) in paths.iter().zip(statuses) {
            assert_eq!(put(&mut own, path, b"x").await?, status, "{path} after {line}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn stalled_transfers_of_many_devices_do_not_delay_another() -> Result<()> {
    let (nodes, folder) = with_files(1).await?;
    let mut transfers = Vec::new();
    for id in (0..17).map(|number| format!("slow-{number}")) {
        let (_, path) = begin(&mut device(&nodes, &id).await?, &id, "a").await?;
        transfers.push(stalled(&nodes, &path).await?);
    }
    let mut camera = device(&nodes, "camera").await?;
    let (_, path) = begin(&mut camera, "camera", "a").await?;
    assert_eq!(put(&mut camera, &path, b"x").await?, 201);
    for transfer in &mut transfers {
        transfer.write(b"x").await?;
        assert_eq!(transfer.answer().await?.status, 201, "none had to time out first");
    }
    assert_eq!(fs::read(folder.path().join("slow-0/a"))?, [&vec![0; 70_000][..], b"x"].concat());
    Ok(())
}

#[tokio::test]
async fn stalled_transfers_of_one_device_do_not_delay_another() -> Result<()> {
    let (nodes, _folder) = with_files(1).await?;
    let (_, path) = begin(&mut device(&nodes, "slow").await?, "slow", "a").await?;
    let mut transfers = Vec::new();
    for _ in 0..16 {
        transfers.push(stalled(&nodes, &path).await?);
    }
    let mut camera = device(&nodes, "camera").await?;
    let (_, path) = begin(&mut camera, "camera", "a").await?;
    assert_eq!(put(&mut camera, &path, b"x").await?, 201);
    for transfer in &mut transfers {
        transfer.write(b"x").await?;
    }
    for transfer in &mut transfers {
        assert_eq!(transfer.answer().await?.status, 201, "none had to time out first");
    }
    Ok(())
}

#[tokio::test]
async fn blocks_count_towards_their_file_and_files_towards_their_device() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let url = format!("file://{}", folder.path().display());
    let settings =
        [("uploads.url", &*url), ("uploads.bytes", "40KiB"), ("uploads.device_bytes", "80KiB")];
    let nodes = Nodes::start_with(1, &settings).await?;
    let (mut camera, half) = (device(&nodes, "camera").await?, vec![0; 20 * 1024]);
    let (_, path) = begin(&mut camera, "camera", "a").await?;
    for (block, status) in [("AAAA", 201), ("BBBB", 201), ("BBBB", 201), ("CCCC", 413)] {
        let path = format!("{path}&comp=block&blockid={block}");
        assert_eq!(put(&mut camera, &path, &half).await?, status, "{block}");
    }
    let list = b"<BlockList><Latest>AAAA</Latest><Latest>BBBB</Latest></BlockList>";
    assert_eq!(put(&mut camera, &format!("{path}&comp=blocklist"), list).await?, 201);
    for (name, status) in [("b", 201), ("c", 413), ("b", 201)] {
        let (_, path) = begin(&mut camera, "camera", name).await?;
        assert_eq!(put(&mut camera, &path, &half).await?, status, "{name}");
    }
    let mut other = device(&nodes, "other").await?;
    let (_, path) = begin(&mut other, "other", "c").await?;
    assert_eq!(put(&mut other, &path, &half).await?, 201);
    Ok(())
}

#[needs("python3")]
#[tokio::test]
async fn a_file_keeps_its_name_type_and_metadata_however_its_sdk_escapes() -> Result<()> {
    let (nodes, folder) = with_files(1).await?;
    let mut camera = device(&nodes, "camera").await?;
    let (upload, path) = begin(&mut camera, "camera", "a+b/Küche [1].csv").await?;
    let (_, token) = path.split_once('?').context("a token")?;
    let file = folder.path().join("camera/a+b/Küche [1].csv");

    let of_c = format!("/uploads/camera%2fa%2bb%2fK%c3%83%c2%bcche%20%5b1%5d.csv?{token}");
    assert_eq!(put(&mut camera, &format!("{of_c}&comp=block&blockid=ICAgICAw"), b"C").await?, 201);
    let list = b"<?xml version=\"1.0\" encoding=\"utf-8\"?>\r\n<BlockList><Latest>ICAgICAw</Latest></BlockList>";
    assert_eq!(put(&mut camera, &format!("{of_c}&comp=blocklist"), list).await?, 201);
    assert_eq!(fs::read_to_string(&file)?, "C");
    let headers = [
        "x-ms-blob-content-type: text/csv",
        "Content-Type: application/octet-stream",
        "x-ms-meta-site: north",
    ];
    for (sdk, name) in [
        ("C#", "camera%2Fa%2Bb%2FK%C3%BCche%20%5B1%5D.csv"),
        ("Java", "camera%2Fa%2Bb%2FK%C3%BCche+%5B1%5D.csv"),
        ("curl", "camera/a+b/K%C3%BCche%20[1].csv"),
    ] {
        let answer =
            camera.ask(&format!("PUT /uploads/{name}?{token}"), &headers, sdk.as_bytes()).await?;
        assert_eq!((answer.status, &*fs::read_to_string(&file)?), (201, sdk));
    }
    assert_eq!(report(&mut camera, "camera", &upload, true).await?, 204);
    assert_eq!(told(&nodes.admin(0)?, "camera").await?[0]["blobName"], "camera/a+b/Küche [1].csv");
    let read = "import os, sys; print(*(os.getxattr(sys.argv[1], 'user.' + it).decode() for it in ['mime_type', 'metadata.site']))";
    let kept = programs::run(Command::new("python3").args(["-c", read]).arg(&file)).await?;
    assert_eq!(kept.trim(), "text/csv north");
    Ok(())
}
