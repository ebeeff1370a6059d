//! Tests uploads into a folder and into a bucket.

use std::path::Path as File;

use drover_base::config::ByteSize;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use tempfile::TempDir;

use super::*;

fn files(folder: &TempDir, kib: u64) -> Files {
    let url = Url::from_directory_path(folder.path()).expect("an absolute path").to_string();
    let config = config::Uploads { url, bytes: ByteSize::kib(kib), ..config::Uploads::default() };
    Files::open(&config).expect("a folder").expect("it is configured")
}

fn in_bucket(store: impl ObjectStore) -> Files {
    let config = config::Uploads { url: "s3://files".to_owned(), ..config::Uploads::default() };
    let files = Files::open(&config).expect("a store").expect("it is configured");
    Files { store: Arc::new(store), ..files }
}

fn pump() -> DeviceId {
    "pump#1".parse().expect("a legal id")
}

fn blob(name: &str) -> Blob {
    Blob {
        device: pump(),
        name: name.to_owned(),
        upload: UploadId::new(7),
        attributes: Attributes::new(),
    }
}

fn names(folder: &File) -> Vec<String> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            names.extend(self::names(&entry.path()));
        } else {
            names.push(entry.path().display().to_string());
        }
    }
    names
}

#[tokio::test]
async fn no_file_is_stored_below_a_folder_that_is_missing() {
    let folder = tempfile::tempdir().expect("a folder");
    let url = format!("file://{}/usb/uploads", folder.path().display());
    let files = Files::open(&config::Uploads { url, ..config::Uploads::default() });
    let files = files.expect("a node starts without the disk").expect("it is configured");
    let refused = files.put(&blob("x"), received("one".into())).await;
    assert!(format!("{refused:?}").contains("mount its disk"), "{refused:?}");
    assert!(!folder.path().join("usb").exists());
}

#[tokio::test]
async fn blocks_become_a_file_in_the_order_that_is_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = files(&folder, 1);
    for (block, content) in [("Yg==", "two"), ("YQ==", "one "), ("Yw==", "three")] {
        files.put_block(&blob("x"), block, received(content.into())).await.expect("stored");
    }
    let twice = files.join(&blob("x"), &["YQ==", "YQ=="].map(str::to_owned)).await;
    assert!(matches!(twice, Err(Error::RepeatedBlock(_))));
    let order = ["YQ==", "Yg=="].map(str::to_owned);
    files.join(&blob("logs/a b.txt"), &order).await.expect("joined");
    let size = files.size(&pump(), "logs/a b.txt").await.expect("readable");
    assert_eq!(size, Some(7));
    let found = names(folder.path());
    assert_eq!(found.len(), 1, "the blocks are gone: {found:?}");
    assert_eq!(std::fs::read_to_string(&found[0]).expect("a file"), "one two");
    let missing = files.join(&blob("x"), &order).await.expect_err("they are gone");
    assert!(matches!(missing, Error::NoBlock(block) if block == "YQ=="));
    assert_eq!(files.size(&pump(), "x").await.expect("readable"), None);
}

#[tokio::test]
async fn the_folders_of_a_name_count_towards_the_quota() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = Files { device_bytes_max: 150 * OBJECT_BYTES, ..files(&folder, 1) };
    let put = async |top| files.put(&blob(&[top; 100].join("/")), received("".into())).await;
    put("a").await.expect("stored");
    assert!(matches!(put("b").await, Err(Error::OverQuota(_))));
}

#[tokio::test]
async fn of_a_file_that_is_too_large_or_breaks_off_nothing_is_left() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = files(&folder, 8 * 1024);
    let chunk = |_| Ok::<_, std::io::Error>(Bytes::from(vec![7; 1 << 20]));
    let endless = Body::from_stream(stream::iter(0..).map(chunk));
    let refused = files.put(&blob("large"), received(endless)).await.expect_err("it never ends");
    assert!(matches!(refused, Error::TooLarge(_)), "{refused}");
    let lost = stream::iter([Err(std::io::Error::other("gone"))]);
    let broken = Body::from_stream(stream::iter(0..6).map(chunk).chain(lost));
    let refused = files.put(&blob("broken"), received(broken)).await.expect_err("it breaks off");
    assert!(matches!(refused, Error::BrokenOff(_)), "{refused}");
    assert_eq!(names(folder.path()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn lists_of_many_small_blocks_do_not_delay_another_upload() {
    let wait_get_per_call = Duration::from_millis(100);
    let slow = ThrottleConfig { wait_get_per_call, ..ThrottleConfig::default() };
    let files = in_bucket(ThrottledStore::new(InMemory::new(), slow));
    let (files, began) = (&files, tokio::time::Instant::now());
    let joins = (0..16).map(|number| async move {
        let device: DeviceId = format!("slow-{number}").parse().expect("legal");
        let blob = Blob { device, ..blob("a") };
        let blocks: Vec<_> = (0..500).map(|number| format!("{number}")).collect();
        for block in &blocks {
            let path = files.blocks(&blob.device, blob.upload).join(block.as_str());
            files.store.put(&path, vec![7; 4096].into()).await.expect("stored");
        }
        files.join(&blob, &blocks).await.expect("joined");
        assert_eq!(files.size(&blob.device, "a").await.expect("readable"), Some(2_048_000));
    });
    let other = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        files.put(&blob("a"), received("hi".into())).await.expect("stored");
        began.elapsed()
    };
    let (_, other) = tokio::join!(futures::future::join_all(joins), other);
    assert!(other < Duration::from_secs(25), "it ended after {other:?}");
}

#[tokio::test(start_paused = true)]
async fn many_slow_devices_do_not_delay_a_fast_one_and_all_files_arrive() {
    let files = in_bucket(InMemory::new());
    let (files, began) = (&files, tokio::time::Instant::now());
    // Just above the lowest rate: 8 KiB in 29 seconds.
    let chunk = |number: u8| vec![number; 8 * 1024];
    let slow = (0..100).map(|number| async move {
        let content = stream::iter(0..40).then(move |number| async move {
            tokio::time::sleep(Duration::from_secs(29)).await;
            Ok::<_, std::io::Error>(chunk(number))
        });
        let blob = Blob { device: format!("slow-{number}").parse().expect("legal"), ..blob("a") };
        files.put(&blob, received(Body::from_stream(content))).await.expect("stored");
    });
    let fast = async {
        tokio::time::sleep(Duration::from_mins(4)).await;
        files.put(&blob("a"), received(vec![7; 6 << 20].into())).await.expect("stored");
        began.elapsed()
    };
    let (_, fast) = tokio::join!(futures::future::join_all(slow), fast);
    assert!(fast < Duration::from_secs(4 * 60 + 10), "it ended after {fast:?}");
    let stored = files.store.get(&Path::from("slow-7/a")).await.expect("stored");
    assert!(stored.bytes().await.expect("readable") == (0..40).flat_map(chunk).collect::<Vec<_>>());
    assert_eq!(files.store.list(None).count().await, 101, "no piece is left");
}

#[tokio::test]
async fn a_device_cannot_leave_its_folder() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = files(&folder, 1);
    files.put(&blob("../%2E%2E/x"), received("mine".into())).await.expect("stored");
    let found = names(folder.path());
    assert!(found[0].contains("pump#1/(.. )/%2E%2E/x"), "{found:?}");
}

#[tokio::test]
async fn type_and_metadata_reach_a_bucket() {
    let files = in_bucket(InMemory::new());
    let attributes =
        [(Attribute::ContentType, "text/csv"), (Attribute::Metadata("site".into()), "north")];
    let blob = Blob { attributes: Attributes::from_iter(attributes), ..blob("Küche [1].csv") };
    files.put(&blob, received("1,2".into())).await.expect("stored");
    let path = Path::parse("pump#1/Küche [1].csv").expect("legal");
    assert_eq!(files.store.get(&path).await.expect("stored").attributes, blob.attributes);
}
