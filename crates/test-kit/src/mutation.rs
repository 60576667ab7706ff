//! Runs a fuzz harness on seeded mutations of its valid inputs.

use std::cell::Cell;
use std::panic;
use std::sync::Once;

/// Values at which lengths, counts and sums go wrong.
const EXTREMES: [&[u8]; 6] = [
    &[0],
    &[0xFF],
    &[0; 8],
    &[0xFF; 4],
    &[0xFF; 8],
    // `u64::MAX` as a varint.
    &[0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 1],
];

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Checks that `run` accepts every seed, accepts some mutations and refuses others, and never panics.
pub fn check(run: fn(&[u8]) -> bool, seeds: &[Vec<u8>], rounds: usize) {
    for (number, seed) in seeds.iter().enumerate() {
        assert!(run_once(run, seed), "seed {number} was refused");
    }
    let mut random = Random(0x9E37_79B9_7F4A_7C15);
    let mut accepted = 0;
    for seed in seeds.iter().cycle().take(rounds) {
        let mut input = seed.clone();
        for _ in 0..=random.below(3) {
            mutate(&mut input, seed, &mut random);
        }
        accepted += usize::from(run_once(run, &input));
    }
    assert!(
        0 < accepted && accepted < rounds,
        "{accepted} of {rounds} mutations were accepted"
    );
}

fn run_once(run: fn(&[u8]) -> bool, input: &[u8]) -> bool {
    // The hook also sees the panics that an async runtime catches in its tasks.
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            HAS_PANICKED.set(true);
            report(info);
        }));
    });
    HAS_PANICKED.set(false);
    let outcome = panic::catch_unwind(|| run(input));
    assert!(
        !HAS_PANICKED.get(),
        "panic on the input b\"{}\"",
        input.escape_ascii()
    );
    outcome.unwrap_or_else(|payload| panic::resume_unwind(payload))
}

fn mutate(input: &mut Vec<u8>, seed: &[u8], random: &mut Random) {
    if input.is_empty() {
        return;
    }
    let at = random.below(input.len());
    let from = random.below(seed.len());
    let piece = &seed[from..seed.len().min(from + 1 + random.below(32))];
    match random.below(8) {
        0 | 1 => input[at] ^= 1_u8 << random.below(8),
        2 => input[at] = piece[0],
        3 => input[at] = input[at].wrapping_add(1),
        4 | 5 => {
            let extreme = EXTREMES[random.below(EXTREMES.len())];
            // Most fields of the binary formats are aligned.
            let at = if random.below(2) == 0 { at } else { at & !3 };
            for (byte, value) in input[at..].iter_mut().zip(extreme) {
                *byte = *value;
            }
        }
        6 => drop(input.splice(at..at, piece.iter().copied())),
        _ => drop(input.drain(at..input.len().min(at + piece.len()))),
    }
}

/// An xorshift generator, so that every run tries the same inputs.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as usize % end
    }
}
