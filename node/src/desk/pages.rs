//! The tokens that lead from one page of a fleet query to the next.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drover_cluster::hub::queries::Place;
use drover_cluster::wire::Invalid;
use drover_core::ids::{DeviceId, ShardCount, ShardId};

/// The token is opaque to clients. It contains the shard, the number of rows so far, the job if there is one, and the
/// last device or module.
pub(crate) fn token(Place { shard, after, taken, job }: &Place) -> String {
    let job = job.as_ref().map(|job| format!(":{job}")).unwrap_or_default();
    let after = after.as_ref().map(DeviceId::as_str).unwrap_or_default();
    URL_SAFE_NO_PAD.encode(format!("{shard}/{taken}{job}/{after}"))
}

pub(crate) fn place(token: &str, shards: ShardCount) -> Result<Option<Place>, Invalid> {
    let parse = || {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        let mut parts = text.splitn(3, '/');
        let shard = ShardId::new(parts.next()?.parse().ok()?, shards)?;
        let mut middle = parts.next()?.split(':');
        let (taken, job) = (middle.next()?.parse().ok()?, middle.next().map(str::to_owned));
        let after = Some(parts.next()?).filter(|after| !after.is_empty());
        Some(Place { shard, after: after.map(DeviceId::from_key).transpose().ok()?, taken, job })
    };
    if token.is_empty() {
        return Ok(None);
    }
    parse().map(Some).ok_or_else(|| {
        Invalid::new("page_token", "use the next_page_token of the page before, unchanged")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leads_back_to_its_place() {
        let shards = ShardCount::new(6).expect("6 is a legal count");
        let shard = ShardId::new(5, shards).expect("one of 6");
        for (after, job) in [(None, None), (Some("pump"), Some("night")), (Some("pump/ai"), None)] {
            let after = after.map(|key| DeviceId::from_key(key).expect("a legal key"));
            let given = Place { shard, after, taken: 7, job: job.map(str::to_owned) };
            assert_eq!(place(&token(&given), shards), Ok(Some(given)));
        }
        assert_eq!(place("", shards), Ok(None));
        let fewer = ShardCount::new(3).expect("3 is a legal count");
        let beyond = token(&Place { shard, after: None, taken: 0, job: None });
        for bad in [beyond, "%".to_owned(), URL_SAFE_NO_PAD.encode("1/x/")] {
            assert!(place(&bad, fewer).is_err(), "{bad}");
        }
    }
}
