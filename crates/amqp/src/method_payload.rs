//! Encodes the payload of a method frame with `amq-protocol`.
//!
//! That crate refuses to write a short string that contains NUL. Clients may use such names and
//! consumer tags, and replies repeat them, so this module writes those strings itself.

use std::mem;

use amq_protocol::protocol::{
    AMQPClass, access, basic, channel, connection, exchange, gen_class, queue,
};
use amq_protocol::types::ShortString;

use crate::layout::{FieldType, Layout};
use crate::method::METHOD_IDS_BYTES;
use crate::wire::{Reader, put_short_string};

/// Returns the class id, the method id and the arguments. The method's table must be empty.
pub(crate) fn encode(call: &AMQPClass) -> Vec<u8> {
    generate(call).unwrap_or_else(|| encode_with_nul(call.clone()))
}

fn generate(call: &AMQPClass) -> Option<Vec<u8>> {
    let written = gen_class(call)(Vec::new().into()).ok()?;
    Some(written.into_inner().0)
}

/// Generates the method with empty short strings, and then puts the real ones in their places.
#[cold]
fn encode_with_nul(mut call: AMQPClass) -> Vec<u8> {
    let texts = Vec::from_iter(short_strings(&mut call).into_iter().map(mem::take));
    let bare = generate(&call).expect("only a short string or a table can be refused");
    let Layout::Known(fields) = Layout::of(call.get_amqp_class_id(), call.get_amqp_method_id())
    else {
        unreachable!("every method has a layout")
    };
    let (ids, arguments) = bare.split_at(METHOD_IDS_BYTES);
    let (mut payload, mut reader) = (ids.to_vec(), Reader::new(arguments));
    let mut texts = texts.iter();
    for field in fields {
        let rest = reader.rest();
        field.read(&mut reader);
        let (bytes, _) = rest.split_at(rest.len() - reader.rest().len());
        match field {
            FieldType::ShortString if let Some(text) = texts.next() => {
                put_short_string(&mut payload, text.as_str().as_bytes());
            }
            _ => payload.extend_from_slice(bytes),
        }
    }
    payload
}

/// Returns a method's short strings in wire order. Reserved ones have no field, and come last.
fn short_strings(call: &mut AMQPClass) -> Vec<&mut ShortString> {
    use AMQPClass::{Access, Basic, Channel, Connection, Exchange, Queue};
    use basic::AMQPMethod as B;
    use connection::AMQPMethod as C;
    use exchange::AMQPMethod as E;
    use queue::AMQPMethod as Q;
    match call {
        Connection(C::StartOk(m)) => vec![&mut m.mechanism, &mut m.locale],
        Connection(C::Open(m)) => vec![&mut m.virtual_host],
        Connection(C::Close(m)) => vec![&mut m.reply_text],
        Connection(C::Blocked(m)) => vec![&mut m.reason],
        Connection(C::UpdateSecret(m)) => vec![&mut m.reason],
        Channel(channel::AMQPMethod::Close(m)) => vec![&mut m.reply_text],
        Access(access::AMQPMethod::Request(m)) => vec![&mut m.realm],
        Exchange(E::Declare(m)) => vec![&mut m.exchange, &mut m.kind],
        Exchange(E::Delete(m)) => vec![&mut m.exchange],
        Exchange(E::Bind(m)) => vec![&mut m.destination, &mut m.source, &mut m.routing_key],
        Exchange(E::Unbind(m)) => vec![&mut m.destination, &mut m.source, &mut m.routing_key],
        Queue(Q::Declare(m)) => vec![&mut m.queue],
        Queue(Q::DeclareOk(m)) => vec![&mut m.queue],
        Queue(Q::Bind(m)) => vec![&mut m.queue, &mut m.exchange, &mut m.routing_key],
        Queue(Q::Unbind(m)) => vec![&mut m.queue, &mut m.exchange, &mut m.routing_key],
        Queue(Q::Purge(m)) => vec![&mut m.queue],
        Queue(Q::Delete(m)) => vec![&mut m.queue],
        Basic(B::Consume(m)) => vec![&mut m.queue, &mut m.consumer_tag],
        Basic(B::ConsumeOk(m)) => vec![&mut m.consumer_tag],
        Basic(B::Cancel(m)) => vec![&mut m.consumer_tag],
        Basic(B::CancelOk(m)) => vec![&mut m.consumer_tag],
        Basic(B::Publish(m)) => vec![&mut m.exchange, &mut m.routing_key],
        Basic(B::Return(m)) => vec![&mut m.reply_text, &mut m.exchange, &mut m.routing_key],
        Basic(B::Deliver(m)) => vec![&mut m.consumer_tag, &mut m.exchange, &mut m.routing_key],
        Basic(B::Get(m)) => vec![&mut m.queue],
        Basic(B::GetOk(m)) => vec![&mut m.exchange, &mut m.routing_key],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use amq_protocol::protocol::parse_class;

    use super::*;

    /// Returns a method with a different value in each field, and NUL in each short string.
    fn with_nul(class: u16, method: u16, fields: &[FieldType]) -> AMQPClass {
        let mut payload = [class.to_be_bytes(), method.to_be_bytes()].concat();
        for (n, field) in (1..).zip(fields) {
            payload.extend(match field {
                FieldType::Octet => vec![1],
                FieldType::Short => vec![0, n],
                FieldType::Long => vec![0, 0, 0, n],
                FieldType::LongLong => vec![0, 0, 0, 0, 0, 0, 0, n],
                FieldType::ShortString => vec![3, b'a', 0, n],
                FieldType::LongString => vec![0, 0, 0, 1, n],
                FieldType::Table => vec![0; 4],
            });
        }
        parse_class(payload.as_slice()).unwrap().1
    }

    #[test]
    fn every_method_keeps_nul_in_its_short_strings() {
        let mut n_methods = 0;
        for (class, method) in (0..=100).flat_map(|c| (0..=200).map(move |m| (c, m))) {
            if let Layout::Known(fields) = Layout::of(class, method) {
                let call = with_nul(class, method, fields);
                let payload = encode(&call);
                assert_eq!(parse_class(payload.as_slice()).unwrap(), (&[][..], call));
                n_methods += 1;
            }
        }
        assert_eq!(n_methods, 66);
    }
}
