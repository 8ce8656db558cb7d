//! Tests of which timestamps PD may have issued.
use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicBool, AtomicU64};
use troupe_runtime::testing::run;
use troupe_types::pd::{PdError, PdResult};

/// A fake PD whose clock the test controls.
#[derive(Default)]
struct Pd {
    ms: AtomicU64,
    asked: AtomicU64,
    is_silent: AtomicBool,
}

impl PdCaller for Pd {
    fn call(&self, _: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let last = at(self.ms.load(Ordering::Relaxed));
        let answer = match self.is_silent.load(Ordering::Relaxed) {
            true => Err(PdError::Unavailable { why: "as the test wants".to_owned() }),
            false => Ok(PdReply::Timestamps { last, count: 1 }),
        };
        std::future::ready(answer).boxed()
    }
}

fn at(ms: u64) -> Timestamp {
    Timestamp::compose(ms, 7)
}

#[test]
fn only_timestamps_up_to_the_present_count_as_issued() {
    run(|env| async move {
        let pd = Arc::new(Pd::default());
        pd.ms.store(1_000_000, Ordering::Relaxed);
        let time = OracleTime::new(env, pd.clone());
        let judge = |ts| time.judge(ts);
        pd.is_silent.store(true, Ordering::Relaxed);
        assert_eq!(judge(at(1)).await, Issued::Unknown);
        pd.is_silent.store(false, Ordering::Relaxed);
        assert_eq!(judge(at(1_000_000)).await, Issued::Possibly);
        assert_eq!(pd.asked.swap(0, Ordering::Relaxed), 2);
        // A timestamp explained by the elapsed time needs no request to PD.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(judge(at(1_060_000)).await, Issued::Possibly);
        assert_eq!(pd.asked.swap(0, Ordering::Relaxed), 0);
        pd.ms.store(1_060_000, Ordering::Relaxed);
        for ts in [at(1_070_000), Timestamp(u64::MAX - 1), Timestamp::MAX] {
            assert_eq!(judge(ts).await, Issued::Never, "{ts}");
        }
        assert_eq!(pd.asked.swap(0, Ordering::Relaxed), 3);
        // PD's clock was set forward.
        pd.ms.store(9_000_000, Ordering::Relaxed);
        assert_eq!(judge(at(9_000_000)).await, Issued::Possibly);
        assert_eq!(judge(at(9_000_000)).await, Issued::Possibly);
        assert_eq!(pd.asked.load(Ordering::Relaxed), 1);
    });
}
