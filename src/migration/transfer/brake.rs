//! Slows writers down until the copy has caught up with them.

use std::time::Duration;

/// Slots are ready when their last changes can be sent within this time, because clients wait meanwhile.
pub(super) const LAG_WANTED: Duration = Duration::from_millis(50);
/// The shortest and the longest pause of a writer's connection. A coordinator's link has requests for other keys, too.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// The pause of writers, from the durations of the rounds in which changes are sent.
#[derive(Default)]
pub(super) struct Brake {
    pub(super) pause: Duration,
    last: Option<Duration>,
}

impl Brake {
    /// Notes how long a round has taken. Returns whether slots can be handed over: if it was short, or if rounds will not
    /// become shorter, as when a large value is overwritten again and again.
    pub(super) fn note(&mut self, took: Duration) -> bool {
        let is_shrinking = self.last.replace(took).is_none_or(|last| took < last * 3 / 4);
        let was_hardest = self.pause == PAUSE_MAX;
        if took < LAG_WANTED / 4 {
            self.pause = if self.pause > PAUSE_MIN { self.pause / 2 } else { Duration::ZERO };
        } else if took > LAG_WANTED && !is_shrinking {
            self.pause = (self.pause * 4).clamp(PAUSE_MIN, PAUSE_MAX);
        }
        took <= LAG_WANTED || was_hardest && !is_shrinking
    }

    /// Returns whether writers cannot be slowed down any further.
    pub(super) fn is_hardest(&self) -> bool {
        self.pause == PAUSE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_pause_only_while_the_copy_does_not_catch_up() {
        let mut brake = Brake::default();
        let mut note = |ms| (brake.note(Duration::from_millis(ms)), brake.pause.as_millis());
        assert_eq!([note(900), note(300), note(40)], [(false, 0), (false, 0), (true, 0)]);
        assert_eq!(
            [200; 5].map(&mut note),
            [(false, 2), (false, 8), (false, 32), (false, 64), (true, 64)]
        );
        assert_eq!([1; 6].map(|ms| note(ms).1), [32, 16, 8, 4, 2, 0]);
    }
}
