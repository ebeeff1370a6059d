//! Tests the store of firmware images with real files: the loss of a node, a flipped bit, a full disk, a bucket, a backup.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use drover_chaos::nodes::firmware::{PART_BYTES, describe, parts};
use drover_proto::admin::DownloadArtifactRequest;
use drover_tests::clients::{Admin, Device};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until, until_ok};
use tonic::{Code, Status};

use crate::backup::restore;

/// Two parts, of which the second is short.
struct Image {
    bytes: Vec<u8>,
    sha256: String,
}

impl Image {
    fn new(text: &str) -> Self {
        let bytes = text.repeat((PART_BYTES + 100_000) / text.len()).into_bytes();
        Self { sha256: describe("", "", "", &bytes).sha256, bytes }
    }

    async fn upload(&self, admin: &Admin, version: &str) -> Result<(), Status> {
        admin.upload_firmware("pump", version, "pump.bin", &self.bytes).await.map(drop)
    }

    async fn download(&self, admin: &Admin) -> Result<(), Status> {
        let request = DownloadArtifactRequest { sha256: self.sha256.clone(), offset: 0 };
        let mut chunks = admin.firmware.clone().download_artifact(request).await?.into_inner();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            bytes.extend(chunk.data);
        }
        assert!(bytes == self.bytes, "the node has served other bytes");
        Ok(())
    }

    fn folder(&self, nodes: &Nodes, index: usize) -> PathBuf {
        nodes.data(index).join("store/artifacts").join(&self.sha256)
    }

    /// The file of each part in a folder.
    fn files(&self, folder: &Path) -> Vec<PathBuf> {
        parts(&self.bytes).iter().map(|part| folder.join(hex::encode(part))).collect()
    }

    async fn until_stored_in(&self, folder: &Path) {
        let files = self.files(folder);
        let read = || files.iter().flat_map(fs::read).collect::<Vec<_>>().concat();
        until("an intact copy", async || read() == self.bytes, |is_intact| *is_intact).await;
    }
}

pub(crate) fn flip(file: &Path) -> Result<()> {
    let mut bytes = fs::read(file)?;
    bytes[70_000] ^= 1;
    Ok(fs::write(file, bytes)?)
}

#[tokio::test]
async fn an_image_survives_the_loss_of_a_node_and_reaches_its_replacement() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let image = Image::new("pump 1.0");
    let first = nodes.admin(0)?;
    until_ok("the upload", async || image.upload(&first, "1.0").await).await;
    nodes.kill(0)?;
    fs::remove_dir_all(nodes.data(0))?;
    for index in [1, 2] {
        image.until_stored_in(&image.folder(&nodes, index)).await;
    }

    let folder = image.folder(&nodes, 1);
    flip(&image.files(&folder)[0])?;
    fs::write(&image.files(&folder)[1], [])?;
    image.download(&nodes.admin(1)?).await?;
    image.until_stored_in(&folder).await;

    let token = async || nodes.drover(1, &["cluster", "join-token"]).await;
    let token = until_ok("a join token", token).await;
    let joined = nodes.join(token.trim())?;
    image.until_stored_in(&image.folder(&nodes, joined)).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn an_image_without_a_good_copy_raises_an_alarm() -> Result<()> {
    let nodes = Nodes::start_with(1, &[crate::health::ALARMS]).await?;
    let (image, admin) = (Image::new("pump 1.0"), nodes.admin(0)?);
    image.upload(&admin, "1.0").await?;
    flip(&image.files(&image.folder(&nodes, 0))[0])?;
    image.download(&admin).await.expect_err("the only copy is damaged");
    crate::health::until_alarm(&nodes, "firmware-damaged:1", true).await;
    image.upload(&admin, "1.0").await?;
    crate::health::until_alarm(&nodes, "firmware-damaged:1", false).await;
    Ok(())
}

#[needs("namespaces")]
#[tokio::test]
async fn images_stop_before_they_fill_the_disk() -> Result<()> {
    // The reserve is intact, but less than twice the reserve is free.
    let settings = [("storage.reserve", "100MiB"), ("storage.memtables", "8MiB")];
    let nodes = Nodes::start_on_a_small_disk("192m", &settings).await?;
    let admin = nodes.admin(0)?;
    let refused = Image::new("pump 1.0").upload(&admin, "1.0").await.expect_err("no room");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    assert!(refused.message().contains("make room"), "{refused:?}");
    let key = admin.create_device("pump").await?;
    Device::connect(nodes.mqtt(0), "pump", &key).await?.send("unaffected").await
}

#[needs("time")]
#[tokio::test]
async fn images_in_a_bucket_are_backed_up_and_restored_into_a_cluster_without_one() -> Result<()> {
    let places = tempfile::tempdir()?;
    let [bucket, away, backup] = ["bucket", "away", "backup"].map(|name| places.path().join(name));
    let url = format!("file://{}", bucket.display());
    let nodes = Nodes::start_with(1, &[("firmware.url", &url)]).await?;
    let (admin, image) = (nodes.admin(0)?, Image::new("pump 1.0"));
    image.upload(&admin, "1.0").await?;
    let in_bucket = bucket.join(admin.status().await?.cluster_id).join(&image.sha256);
    image.until_stored_in(&in_bucket).await;
    fs::remove_dir_all(image.folder(&nodes, 0))?;

    fs::rename(&bucket, &away)?;
    fs::write(&bucket, "this is no folder")?;
    let other = Image::new("pump 2.0");
    for failed in [image.download(&admin).await, other.upload(&admin, "2.0").await] {
        let failed = failed.expect_err("the bucket is gone");
        assert_eq!(failed.code(), Code::Unavailable, "{failed:?}");
        assert!(failed.message().contains("the bucket in firmware.url"), "{failed:?}");
    }
    admin.create_device("pump").await?;
    fs::remove_file(&bucket)?;
    fs::rename(&away, &bucket)?;

    let place = backup.to_str().context("a path")?;
    nodes.drover(0, &["cluster", "backup", "create", place]).await?;
    let part = crate::history::files_in(&backup)
        .into_iter()
        .find(|it| it.ends_with(format!("{}.000001", image.sha256)))
        .context("a second part")?;
    flip(&part)?;
    let refused = nodes.drover(0, &["cluster", "backup", "verify", place]).await;
    assert!(format!("{refused:?}").contains("000001 was changed or damaged"), "{refused:?}");
    flip(&part)?;
    let key = nodes.admin_key()?;
    drop(nodes);

    let nodes = Nodes::start_without_cluster(3)?;
    let made = restore(&nodes, 3, &backup).await?;
    assert!(made.status.success(), "{made:?}");
    nodes.until_ready().await;
    nodes.keep_admin_key(&key)?;
    image.download(&nodes.admin(2)?).await?;
    Ok(())
}
