//! Computes Erlang's `phash2(Table, 1 bsl 32)` of a field table, as RabbitMQ holds it in memory.
//!
//! There, a table is a list of `{Name, Type, Value}`, an array is a list of `{Type, Value}`, and
//! each type is an atom. Erlang guarantees the same hash on every machine and in every release.

use amqp::{Table, Value};

/// The seed for each type of term is a multiple of this number.
const GOLDEN_RATIO: u32 = 0x9e37_79b9;

const SMALL_INTEGER: u32 = GOLDEN_RATIO;
const END_OF_LIST: u32 = GOLDEN_RATIO.wrapping_mul(2);
const ATOM: u32 = GOLDEN_RATIO.wrapping_mul(3);
const TUPLE: u32 = GOLDEN_RATIO.wrapping_mul(9);
const LARGE_NEGATIVE: u32 = GOLDEN_RATIO.wrapping_mul(10);
const LARGE_POSITIVE: u32 = GOLDEN_RATIO.wrapping_mul(11);
const FLOAT: u32 = GOLDEN_RATIO.wrapping_mul(12);
const BINARY: u32 = GOLDEN_RATIO.wrapping_mul(13);

/// The integers that are hashed as one word: those of 28 bits.
const SMALL_INTEGERS: std::ops::Range<i128> = -(1 << 27)..(1 << 27);

/// Binaries are hashed in blocks of three words.
const BLOCK_BYTES: usize = 12;

/// Returns the hash of a table that is not empty.
pub(crate) fn of_table(table: &Table) -> u32 {
    let mut hash = TermHash(0);
    hash.table(table);
    hash.0
}

/// The hash of the terms that were added so far, depth first.
struct TermHash(u32);

impl TermHash {
    fn table(&mut self, table: &Table) {
        for (name, value) in table {
            self.tuple(3);
            self.binary(name.as_bytes());
            self.atom(type_atom(value));
            self.value(value);
        }
        self.end_of_list();
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Bool(true) => self.atom("true"),
            Value::Bool(false) => self.atom("false"),
            Value::I8(number) => self.integer(i128::from(*number)),
            Value::U8(number) => self.integer(i128::from(*number)),
            Value::I16(number) => self.integer(i128::from(*number)),
            Value::U16(number) => self.integer(i128::from(*number)),
            Value::I32(number) => self.integer(i128::from(*number)),
            Value::U32(number) => self.integer(i128::from(*number)),
            Value::I64(number) => self.integer(i128::from(*number)),
            Value::Timestamp(seconds) => self.integer(i128::from(*seconds)),
            Value::F32(number) => self.float(f64::from(*number)),
            Value::F64(number) => self.float(*number),
            Value::Decimal { scale, value } => {
                self.tuple(2);
                self.integer(i128::from(*scale));
                self.integer(i128::from(*value));
            }
            Value::LongString(bytes) | Value::ByteArray(bytes) => self.binary(bytes.as_bytes()),
            Value::Array(elements) => {
                for element in elements {
                    self.tuple(2);
                    self.atom(type_atom(element));
                    self.value(element);
                }
                self.end_of_list();
            }
            Value::Table(table) => self.table(table),
            Value::Void => self.atom("undefined"),
        }
    }

    fn words(&mut self, seed: u32, first: u32, second: u32) {
        self.0 = mix([seed.wrapping_add(first), seed.wrapping_add(second), self.0])[2];
    }

    fn tuple(&mut self, arity: u32) {
        self.words(TUPLE, arity, 0);
    }

    fn end_of_list(&mut self) {
        self.words(END_OF_LIST, 2, 0);
    }

    fn atom(&mut self, name: &str) {
        // The PJW hash of the name.
        let hash = name.bytes().fold(0_u32, |hash, byte| {
            let hash = (hash << 4).wrapping_add(u32::from(byte));
            let high = hash & 0xf000_0000;
            hash ^ (high >> 24) ^ high
        });
        self.words(ATOM, hash, 0);
    }

    /// Adds an integer whose magnitude has at most 64 bits.
    fn integer(&mut self, number: i128) {
        let magnitude = number.unsigned_abs();
        let (low, high) = (magnitude as u32, (magnitude >> 32) as u32);
        if SMALL_INTEGERS.contains(&number) {
            self.words(SMALL_INTEGER, low, 0);
            if number < 0 {
                self.words(SMALL_INTEGER, low.wrapping_neg(), 0);
            }
        } else if number < 0 {
            self.words(LARGE_NEGATIVE, low, high);
        } else {
            self.words(LARGE_POSITIVE, low, high);
        }
    }

    fn float(&mut self, number: f64) {
        // Both zeros have the same hash.
        let bits = if number == 0.0 { 0 } else { number.to_bits() };
        self.words(FLOAT, (bits >> 32) as u32, bits as u32);
    }

    fn binary(&mut self, bytes: &[u8]) {
        self.0 = self.0.wrapping_add(BINARY);
        if bytes.is_empty() {
            return;
        }
        let (blocks, rest) = bytes.split_at(bytes.len() - bytes.len() % BLOCK_BYTES);
        let mut state = [GOLDEN_RATIO, GOLDEN_RATIO, self.0];
        for block in blocks.chunks(BLOCK_BYTES) {
            state = add_and_mix(state, block_words(block));
        }
        let mut last = block_words(rest);
        last[2] = (last[2] << 8).wrapping_add(bytes.len() as u32);
        self.0 = add_and_mix(state, last)[2];
    }
}

// rabbitmq: rabbit_binary_parser
fn type_atom(value: &Value) -> &'static str {
    match value {
        Value::Bool(_) => "bool",
        Value::I8(_) => "byte",
        Value::U8(_) => "unsignedbyte",
        Value::I16(_) => "short",
        Value::U16(_) => "unsignedshort",
        Value::I32(_) => "signedint",
        Value::U32(_) => "unsignedint",
        Value::I64(_) => "long",
        Value::F32(_) => "float",
        Value::F64(_) => "double",
        Value::Decimal { .. } => "decimal",
        Value::Timestamp(_) => "timestamp",
        Value::LongString(_) => "longstr",
        Value::ByteArray(_) => "binary",
        Value::Array(_) => "array",
        Value::Table(_) => "table",
        Value::Void => "void",
    }
}

/// Reads up to one block as little-endian words, padded with zeros.
fn block_words(block: &[u8]) -> [u32; 3] {
    let mut words = [0_u32; 3];
    for (at, byte) in block.iter().enumerate() {
        words[at / 4] |= u32::from(*byte) << (at % 4 * 8);
    }
    words
}

fn add_and_mix(state: [u32; 3], words: [u32; 3]) -> [u32; 3] {
    mix(std::array::from_fn(|at| state[at].wrapping_add(words[at])))
}

/// The mixing step of Bob Jenkins' hash `lookup2`.
fn mix([mut a, mut b, mut c]: [u32; 3]) -> [u32; 3] {
    for [first, second, third] in [[13_u32, 8, 13], [12, 16, 5], [3, 10, 15]] {
        a = a.wrapping_sub(b).wrapping_sub(c) ^ (c >> first);
        b = b.wrapping_sub(c).wrapping_sub(a) ^ (a << second);
        c = c.wrapping_sub(a).wrapping_sub(b) ^ (b >> third);
    }
    [a, b, c]
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD;

    use super::*;

    fn table(name: &str, value: Value) -> Table {
        [(name, value)].into_iter().collect()
    }

    /// The expected values are results of `erlang:phash2/2`, in the base64 of a `properties_key`.
    #[test]
    fn each_type_of_term_has_erlangs_hash() {
        let decimal = Value::Decimal {
            scale: 2,
            value: 314,
        };
        let array = Value::Array(vec![Value::from("x"), Value::I64(2)]);
        for (value, expected) in [
            (Value::I64(1), "Ajat_Q"),
            (Value::I64(-5), "1laFvQ"),
            (Value::I64(1 << 27), "b_w2HQ"),
            (Value::I64(-(1 << 40)), "dCVosQ"),
            (Value::I32(1), "rnJaMg"),
            (Value::F64(1.5), "yo4NAg"),
            (Value::Bool(true), "a2lJKQ"),
            (Value::Void, "OfJhaA"),
            (Value::from(""), "ZkKYww"),
            (Value::from("twelve bytes and eleven"), "pesYfA"),
            (decimal, "eDfhVA"),
            (array, "09OY9w"),
            (Value::Table(table("b", Value::Bool(false))), "V8Fr8A"),
        ] {
            let hash = of_table(&table("a", value));
            assert_eq!(BASE64_URL_SAFE_NO_PAD.encode(hash.to_be_bytes()), expected);
        }
    }
}
