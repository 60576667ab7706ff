//! The layout of message bodies: a *stamp* that identifies the message, followed by *filler*.
//!
//! | Bytes | Content |
//! |---|---|
//! | 0–7 | run id (10 bits), producer (14 bits), sequence number (40 bits), big-endian |
//! | 8–15 | publish time, or scheduled time under a rate limit: monotonic nanoseconds, big-endian |
//! | 16– | filler, the same in every message of the run |
//!
//! A body of 8 to 15 bytes has only the first word, so it can be verified but its latency is
//! unknown. A smaller body has only filler.

use std::str::FromStr;
use std::sync::Arc;

use crate::random::Random;

/// The size of the word that identifies a message.
pub(crate) const IDENTITY_BYTES: usize = 8;
/// The size of a complete stamp.
pub(crate) const STAMP_BYTES: usize = 16;
/// The largest body that the tool generates.
pub(crate) const BODY_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The most entries in a list of sizes.
const SIZES_MAX: usize = 1_024;

const SEQUENCE_BITS: u32 = 40;
const PRODUCER_BITS: u32 = 14;
/// The number of producers that a stamp can distinguish.
pub(crate) const PRODUCERS_MAX: u32 = 1 << PRODUCER_BITS;
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;
const MARK_MASK: u16 = (1 << (64 - SEQUENCE_BITS - PRODUCER_BITS)) - 1;

/// Distinguishes this run's messages from those that an earlier run left in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunId(u16);

impl RunId {
    /// Returns a random id. It is never 0, so that a body of zeros belongs to no run.
    pub(crate) fn random(random: &mut Random) -> Self {
        Self(random.between(1, u64::from(MARK_MASK)) as u16)
    }
}

/// Identifies a message by run, producer and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageId {
    pub(crate) run_id: RunId,
    pub(crate) producer: u16,
    pub(crate) sequence: u64,
}

impl MessageId {
    pub(crate) fn to_word(self) -> u64 {
        u64::from(self.run_id.0) << (SEQUENCE_BITS + PRODUCER_BITS)
            | u64::from(self.producer) << SEQUENCE_BITS
            | (self.sequence & SEQUENCE_MASK)
    }

    pub(crate) fn from_word(word: u64) -> Self {
        Self {
            run_id: RunId((word >> (SEQUENCE_BITS + PRODUCER_BITS)) as u16),
            producer: ((word >> SEQUENCE_BITS) & u64::from(PRODUCERS_MAX - 1)) as u16,
            sequence: word & SEQUENCE_MASK,
        }
    }
}

/// The decoded first bytes of a received body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) message_id: MessageId,
    /// The publish time; `None` in bodies shorter than [`STAMP_BYTES`].
    pub(crate) published_ns: Option<u64>,
}

impl Stamp {
    /// Encodes a stamp. A shorter body uses only the words that fit.
    pub(crate) fn bytes(identity: MessageId, published_ns: u64) -> [u8; STAMP_BYTES] {
        let mut bytes = [0; STAMP_BYTES];
        bytes[..IDENTITY_BYTES].copy_from_slice(&identity.to_word().to_be_bytes());
        bytes[IDENTITY_BYTES..].copy_from_slice(&published_ns.to_be_bytes());
        bytes
    }

    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let (word, rest) = body.split_first_chunk::<IDENTITY_BYTES>()?;
        Some(Self {
            message_id: MessageId::from_word(u64::from_be_bytes(*word)),
            published_ns: rest.first_chunk().map(|time| u64::from_be_bytes(*time)),
        })
    }
}

/// Returns how many leading bytes of a body of this size are the stamp.
pub(crate) fn stamped_bytes(body_bytes: usize) -> usize {
    match body_bytes {
        0..IDENTITY_BYTES => 0,
        IDENTITY_BYTES..STAMP_BYTES => IDENTITY_BYTES,
        _ => STAMP_BYTES,
    }
}

/// The bytes after the stamp, shared by all producers and checked by consumers. Byte `i` of a body
/// is byte `i` of the filler.
#[derive(Clone, Debug)]
pub(crate) struct Filler(Arc<[u8]>);

impl Filler {
    /// Creates filler of `bytes` bytes, the size of the largest body. It is readable text or, with
    /// `random`, incompressible data.
    pub(crate) fn new(bytes: usize, random: Option<&mut Random>) -> Self {
        let mut filler: Vec<u8> = (b'a'..=b'z').cycle().take(bytes).collect();
        if let Some(random) = random {
            random.fill(&mut filler);
        }
        Self(filler.into())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether `piece`, which begins at byte `at` of a body of `body_bytes`, is unchanged.
    /// The stamp is not compared.
    pub(crate) fn matches(&self, at: usize, piece: &[u8], body_bytes: usize) -> bool {
        let skipped = stamped_bytes(body_bytes)
            .saturating_sub(at)
            .min(piece.len());
        let from = at + skipped;
        self.0.get(from..at + piece.len()) == Some(&piece[skipped..])
    }
}

/// The body sizes: a list that is used round-robin, or a range to choose from at random.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BodySizes {
    RoundRobin(Vec<usize>),
    Range { low: usize, high: usize },
}

/// An invalid `--size`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SizeError {
    #[error("invalid size {0:?}: expected bytes (16), a list (16,1024) or a range (16..1024)")]
    Number(String),
    #[error("body size {0} exceeds the maximum of {BODY_BYTES_MAX} bytes")]
    TooLarge(usize),
    #[error("invalid range {low}..{high}: the end is less than the start")]
    EmptyRange { low: usize, high: usize },
    #[error("too many sizes: {0} given, at most {SIZES_MAX} allowed")]
    TooMany(usize),
}

impl FromStr for BodySizes {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        if let Some((low, high)) = text.split_once("..") {
            let (low, high) = (size(low)?, size(high.trim_start_matches('='))?);
            if low > high {
                return Err(SizeError::EmptyRange { low, high });
            }
            return Ok(Self::Range { low, high });
        }
        let sizes: Vec<usize> = text.split(',').map(size).collect::<Result<_, _>>()?;
        if sizes.len() > SIZES_MAX {
            return Err(SizeError::TooMany(sizes.len()));
        }
        Ok(Self::RoundRobin(sizes))
    }
}

fn size(text: &str) -> Result<usize, SizeError> {
    let size = text
        .trim()
        .parse()
        .map_err(|_| SizeError::Number(text.to_owned()))?;
    if size > BODY_BYTES_MAX {
        return Err(SizeError::TooLarge(size));
    }
    Ok(size)
}

/// Prints the command line syntax.
impl std::fmt::Display for BodySizes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::RoundRobin(sizes) => {
                let texts: Vec<String> = sizes.iter().map(usize::to_string).collect();
                f.write_str(&texts.join(","))
            }
            Self::Range { low, high } => write!(f, "{low}..{high}"),
        }
    }
}

impl BodySizes {
    pub(crate) fn smallest(&self) -> usize {
        match self {
            Self::RoundRobin(sizes) => sizes.iter().copied().min().unwrap_or(0),
            Self::Range { low, .. } => *low,
        }
    }

    pub(crate) fn largest(&self) -> usize {
        match self {
            Self::RoundRobin(sizes) => sizes.iter().copied().max().unwrap_or(0),
            Self::Range { high, .. } => *high,
        }
    }
}

/// Generates the body sizes for one producer.
#[derive(Debug)]
pub(crate) struct SizeGenerator {
    sizes: BodySizes,
    next_index: usize,
    random: Random,
}

impl SizeGenerator {
    pub(crate) fn new(sizes: BodySizes, random: Random) -> Self {
        Self {
            sizes,
            next_index: 0,
            random,
        }
    }

    pub(crate) fn next_size(&mut self) -> usize {
        match &self.sizes {
            BodySizes::RoundRobin(sizes) => {
                let size = sizes.get(self.next_index).copied().unwrap_or(0);
                self.next_index = if self.next_index + 1 >= sizes.len() {
                    0
                } else {
                    self.next_index + 1
                };
                size
            }
            BodySizes::Range { low, high } => {
                self.random.between(*low as u64, *high as u64) as usize
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(producer: u16, sequence: u64) -> MessageId {
        MessageId {
            run_id: RunId(1_023),
            producer,
            sequence,
        }
    }

    #[test]
    fn a_stamp_reads_back_at_the_ends_of_its_ranges() {
        for (producer, sequence) in [(0, 0), (16_383, SEQUENCE_MASK), (7, 1)] {
            let bytes = Stamp::bytes(identity(producer, sequence), u64::MAX);
            let stamp = Stamp::read(&bytes).unwrap();
            assert_eq!(stamp.message_id, identity(producer, sequence));
            assert_eq!(stamp.published_ns, Some(u64::MAX));
        }
    }

    #[test]
    fn small_bodies_carry_what_fits() {
        let bytes = Stamp::bytes(identity(3, 9), 5);
        assert_eq!(Stamp::read(&bytes[..7]), None);
        let without_time = Stamp::read(&bytes[..8]).unwrap();
        assert_eq!(without_time.message_id, identity(3, 9));
        assert_eq!(without_time.published_ns, None);
        assert_eq!(
            [0, 7, 8, 15, 16, 99].map(stamped_bytes),
            [0, 0, 8, 8, 16, 16]
        );
    }

    #[test]
    fn filler_is_compared_behind_the_stamp_only() {
        let filler = Filler::new(40, None);
        let mut body = filler.bytes().to_vec();
        body[..16].fill(0);
        assert!(filler.matches(0, &body, 40));
        assert!(filler.matches(10, &body[10..30], 40));
        body[16] ^= 1;
        assert!(!filler.matches(0, &body, 40));
        assert!(!filler.matches(10, &body[10..30], 40));
        assert!(filler.matches(20, &body[20..], 40));
        assert!(
            !filler.matches(30, &[b'x'; 20], 50),
            "longer than any body sent"
        );
        assert!(filler.matches(0, b"abc", 3), "no stamp in three bytes");
    }

    #[test]
    fn random_filler_differs_from_readable_filler() {
        let random = Filler::new(64, Some(&mut Random::seeded(1)));
        assert_ne!(random.bytes(), Filler::new(64, None).bytes());
    }

    #[test]
    fn sizes_can_be_one_a_list_or_a_range() {
        assert_eq!("16".parse(), Ok(BodySizes::RoundRobin(vec![16])));
        assert_eq!("1, 2,3".parse(), Ok(BodySizes::RoundRobin(vec![1, 2, 3])));
        assert_eq!("1..9".parse(), Ok(BodySizes::Range { low: 1, high: 9 }));
        let error = |text: &str| text.parse::<BodySizes>().unwrap_err();
        assert_eq!(error("1k"), SizeError::Number("1k".to_owned()));
        assert_eq!(error("9..1"), SizeError::EmptyRange { low: 9, high: 1 });
        assert_eq!(error("999999999"), SizeError::TooLarge(999_999_999));
        let too_many = vec!["1"; SIZES_MAX + 1].join(",");
        assert_eq!(error(&too_many), SizeError::TooMany(SIZES_MAX + 1));
    }

    #[test]
    fn sizes_come_in_turn_or_from_the_whole_range() {
        let mut turns = SizeGenerator::new("1,2,3".parse().unwrap(), Random::seeded(1));
        let drawn: Vec<usize> = (0..7).map(|_| turns.next_size()).collect();
        assert_eq!(drawn, [1, 2, 3, 1, 2, 3, 1]);
        let mut range = SizeGenerator::new("4..6".parse().unwrap(), Random::seeded(1));
        let drawn: Vec<usize> = (0..200).map(|_| range.next_size()).collect();
        assert!((4..=6).all(|size| drawn.contains(&size)));
        assert!(drawn.iter().all(|size| (4..=6).contains(size)));
    }
}
