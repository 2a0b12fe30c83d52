//! Staggered connection attempts, as in RFC 8305.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// How long one IP address of a name may be silent before the next is tried as well.
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// How often [`head_start`] looks whether the process is late, and the lateness that any timer may have.
const STEPS: u32 = 5;
const ON_TIME: Duration = Duration::from_millis(10);

/// Waits for `duration`, without counting the time by which this process is late. While it is short of CPU, the answer
/// to an attempt may only be waiting to be read, and a second attempt would add to the work.
pub async fn head_start(duration: Duration) {
    if duration.is_zero() {
        return;
    }

    let mut deadline = Instant::now();
    for _ in 0..STEPS {
        deadline += duration / STEPS;
        sleep_until(deadline).await;

        let late = deadline.elapsed();
        if late > ON_TIME {
            deadline += late;
        }
    }
}

/// Returns the result of the first attempt that succeeds, and drops the others.
///
/// Each attempt starts after a [`head_start`] of `stagger`, or as soon as all earlier ones have failed. An attempt must
/// do nothing before it is polled. Dropping the future cancels them all.
///
/// # Errors
///
/// The errors of all attempts, in the order in which they failed.
pub async fn race<T, E, F: Future<Output = Result<T, E>>>(attempts: Vec<F>, stagger: Duration) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running: Vec<Pin<Box<F>>> = Vec::new();
    let mut errors = Vec::new();
    let mut next = pin!(head_start(stagger));

    poll_fn(|cx| {
        loop {
            let mut at = 0;
            while let Some(attempt) = running.get_mut(at) {
                match attempt.as_mut().poll(cx) {
                    Poll::Ready(Ok(won)) => return Poll::Ready(Ok(won)),
                    Poll::Ready(Err(error)) => {
                        errors.push(error);
                        drop(running.remove(at));
                    }
                    Poll::Pending => at += 1,
                }
            }

            if !running.is_empty() && (waiting.len() == 0 || next.as_mut().poll(cx).is_pending()) {
                return Poll::Pending;
            }

            let Some(attempt) = waiting.next() else { return Poll::Ready(Err(std::mem::take(&mut errors))) };
            running.push(Box::pin(attempt));
            next.set(head_start(stagger));
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    /// `None` stays silent.
    async fn attempt(result: Option<Result<u8, u8>>) -> Result<u8, u8> {
        match result {
            Some(result) => result,
            None => pending().await,
        }
    }

    #[tokio::test]
    async fn silent_addresses_do_not_hide_a_later_one() {
        let attempts = [None, Some(Err(1)), None, Some(Ok(3)), Some(Ok(4))].map(attempt);
        assert_eq!(race(Vec::from(attempts), Duration::from_millis(1)).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_process_starts_no_second_attempt() {
        let mut racing = pin!(race(Vec::from([None, Some(Ok(1))].map(attempt)), ATTEMPT_DELAY));
        assert!(poll_fn(|cx| Poll::Ready(racing.as_mut().poll(cx))).await.is_pending());

        tokio::time::advance(4 * ATTEMPT_DELAY).await;
        let resumed = Instant::now();
        assert_eq!(racing.await, Ok(1));
        assert_eq!(resumed.elapsed(), ATTEMPT_DELAY - ATTEMPT_DELAY / STEPS);
    }

    #[tokio::test]
    async fn a_failure_starts_the_next_attempt_at_once() {
        let attempts = [Some(Err(0)), Some(Err(1))].map(attempt);
        assert_eq!(race(Vec::from(attempts), Duration::from_secs(3_600)).await, Err(vec![0, 1]));
    }
}
