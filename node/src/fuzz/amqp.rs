//! Builds the frames of AMQP clients, and has the target for the state machine of a connection.
//!
//! Most mutations of a frame break one of its sizes. So a conversation also has a form as text, from which [`frames`] builds
//! legal frames. Mutations of that text reach the parsers of addresses, filters and properties.

use std::time::Duration;

use drover_amqp::codec::frame::{self, AMQP_HEADER, Frame, SASL_HEADER, code};
use drover_amqp::codec::message::{self, Message, Properties, section};
use drover_amqp::codec::{Value, Writer};
use drover_amqp::transport::{Attach, Event, LinkId, Terms, Transport};
use tokio::time::Instant;

/// The lines are the links, the filter, the properties and the body. `>` attaches a sender, `<` a receiver, and `=` both.
pub(super) const CONVERSATIONS: &[&str] = &[
    "=$cbs\n\noperation=put-token,type=servicebus.windows.net:sastoken,name=sb://localhost/events\nTOKEN",
    ">amqps://localhost:5671/devices/pump/messages/events\n\na=1,iothub-creation-time-utc=2026-12-31T23:59:59Z,dt-subject=b\n{\"t\":1}",
    "</devices/pump/messages/deviceBound\n\ncom.microsoft:model-id=dtmi:a;1\n",
    "=/devices/pump/twin\n\noperation=PATCH,resource=/properties/reported\n{\"a\":{\"b\":null}}",
    "=/devices/pump/twin\n\noperation=PUT,resource=/notifications/twin/properties/desired\n ",
    "=/devices/pump/methods/devicebound\n\nIoThub-status=200\n{}",
    ">/messages/devicebound\n\nto=/devices/pump/messages/devicebound,iothub-ack=full\nopen",
    "=0ne1/registrations/fan\n\niotdps-operation-type=iotdps-register\n{\"registrationId\":\"fan\"}",
    "</messages/serviceBound/feedback\n\n\n",
    "=$management\n\noperation=READ,type=com.microsoft:partition,name=events,partition=0,security_token=TOKEN\n",
    "<events/ConsumerGroups/$Default/Partitions/0\namqp.annotation.x-opt-offset > '-1'\n\n",
    "</messages/events/ConsumerGroups/a/Partitions/0\namqp.annotation.x-opt-enqueued-time >= 1700000000000\ncom.microsoft:epoch=1\n",
];

/// Has the form of the ids that the hub gives to calls of methods.
const CALL: [u8; 16] = *b"\0\0\0\0\0\0\x40\0\x80\0\0\0\0\0\0\x07";
const SELECTOR: &str = "apache.org:selector-filter:string";
/// The client's frames are as small as the standard allows, so that messages to it need several.
const FRAME_BYTES: u32 = 512;

/// What a client sends until its session has begun.
pub(super) fn login(user: &str, password: &str) -> Vec<u8> {
    let mut out = SASL_HEADER.to_vec();
    frame::write(&mut out, (0, code::SASL_INIT), &[], |init| {
        init.symbol("PLAIN").binary(format!("\0{user}\0{password}").as_bytes());
    });
    out.extend(AMQP_HEADER);
    frame::write(&mut out, (0, code::OPEN), &[], |open| {
        open.string("fuzz").string("localhost").uint(FRAME_BYTES).nulls(1).uint(60_000);
    });
    frame::write(&mut out, (0, code::BEGIN), &[], |begin| {
        begin.nulls(1).uint(0).uint(5).uint(5);
    });
    out
}

/// The frames of a conversation. The sender has the handle 0, and the receiver 1.
pub(super) fn frames(conversation: &str) -> Option<Vec<u8>> {
    let [links, filter, pairs, body] = conversation.splitn(4, '\n').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (roles, address) = links.split_at_checked(1)?;
    let (sends, receives) = (roles != "<", roles != ">");
    let pairs: Vec<_> = pairs.split(',').filter_map(|pair| pair.split_once('=')).collect();
    let mut out = Vec::new();
    if sends {
        attach(&mut out, 0, ["fuzz", address], "", &pairs);
    }
    if receives {
        attach(&mut out, 1, [address, "fuzz"], filter, &pairs);
        frame::write(&mut out, (0, code::FLOW), &[], |flow| {
            flow.uint(0)
                .uint(5)
                .uint(0)
                .uint(5)
                .uint(1)
                .uint(0)
                .uint(3)
                .nulls(1)
                .bool(false)
                .bool(true);
        });
    }
    if sends {
        let payload = payload(&pairs, body);
        let (first, last) = payload.split_at(payload.len() / 2);
        for (part, has_more) in [(first, true), (last, false)] {
            frame::write(&mut out, (0, code::TRANSFER), part, |transfer| {
                transfer.uint(0).uint(0).binary(b"tag").uint(0).bool(false).bool(has_more);
            });
        }
    }
    frame::write(&mut out, (0, code::DISPOSITION), &[], |outcome| {
        outcome.bool(true).uint(0).uint(1).bool(false).described(code::ACCEPTED).list(|_| {});
    });
    frame::write(&mut out, (0, code::DETACH), &[], |it| _ = it.uint(receives.into()).bool(true));
    frame::write(&mut out, (0, code::END), &[], |_| {});
    Some(out)
}

fn attach(out: &mut Vec<u8>, handle: u32, ends: [&str; 2], filter: &str, pairs: &[(&str, &str)]) {
    frame::write(out, (0, code::ATTACH), &[], |attach| {
        attach.string(&handle.to_string()).uint(handle).bool(handle == 1).nulls(1).ubyte(1);
        attach.described(code::SOURCE).list(|source| {
            source.string(ends[0]).nulls(6).map(|filters| {
                if !filter.is_empty() {
                    filters.symbol(SELECTOR).described(4).string(filter);
                }
            });
        });
        attach.described(code::TARGET).list(|target| _ = target.string(ends[1]));
        attach.nulls(2).uint(0).nulls(2).symbols(&["com.microsoft:enable-receiver-runtime-metric"]);
        attach.map(|map| write_pairs(map, pairs));
    });
}

/// The pairs are both annotations and application properties.
fn payload(pairs: &[(&str, &str)], body: &str) -> Vec<u8> {
    let to = pairs.iter().find(|(key, _)| *key == "to").map(|(_, to)| *to);
    let correlation_id = Some(message::Id::Uuid(CALL));
    message::encode(|message| {
        message.described(section::ANNOTATIONS).map(|map| write_pairs(map, pairs));
        Properties { message_id: Some("m"), to, correlation_id, ..Properties::default() }
            .write(message);
        message.described(section::APPLICATION).map(|map| write_pairs(map, pairs));
        message.described(section::VALUE).string(body);
    })
}

fn write_pairs(map: &mut Writer<'_>, pairs: &[(&str, &str)]) {
    for (key, value) in pairs {
        match value.parse() {
            Ok(number) => map.string(key).long(number),
            Err(_) => map.string(key).string(value),
        };
    }
}

/// What clients send after their login.
pub(super) fn links() -> Vec<Vec<u8>> {
    CONVERSATIONS.iter().filter_map(|conversation| frames(conversation)).collect()
}

pub(super) fn connections() -> Vec<Vec<u8>> {
    links().into_iter().map(|frames| [login("user", "password"), frames].concat()).collect()
}

/// Plays a hub that accepts everything and sends whenever it has credit. All that it writes must be legal frames.
pub(super) fn transport(input: &[u8]) -> bool {
    let now = Instant::now();
    let mut transport = Transport::new("hub", Duration::from_mins(1), now);
    let (mut used, mut output, mut is_right, mut budget) = (0, Vec::new(), true, 100);
    // Bytes arrive in small pieces, so the hub answers between the frames.
    for end in (0..input.len()).step_by(8).chain([input.len()]) {
        used += transport.handle_input(&input[used..end], now);
        loop {
            while let Some(event) = transport.poll_event() {
                is_right &= serve(&mut transport, event, &mut budget);
            }
            transport.end_drains();
            // A socket takes only a part. That also frees links that wait for room.
            let count = transport.output().len().min(4096);
            if count == 0 {
                break;
            }
            output.extend(&transport.output()[..count]);
            transport.handle_written(count, now);
        }
    }
    is_right &= transport.failure().is_none() && used == input.len();
    transport.handle_time(transport.deadline());
    transport.handle_time(now + Duration::from_mins(1));
    assert!(transport.is_closed(), "a silent client stays connected");
    output.extend(transport.output());
    check(&output);
    is_right
}

/// Returns whether the client has done nothing wrong. `budget` is how often links may still send.
fn serve(transport: &mut Transport, event: Event, budget: &mut u32) -> bool {
    match event {
        Event::Login { .. } => transport.end_login(Ok(())),
        Event::Attach(link, attach) => transport.accept(link, terms(&attach)),
        Event::Changed(link) => return work(transport, link, budget),
        Event::Told(_) => return false,
    }
    true
}

fn terms(attach: &Attach) -> Terms {
    [attach.filters(), attach.property("com.microsoft:epoch")].into_iter().for_each(visit);
    match (attach.is_receiver(), attach.addresses().0.starts_with('/')) {
        (false, _) => Terms::Receive { window: 4, bytes_max: 2_048 },
        (true, false) => Terms::Send,
        (true, true) => Terms::SendTracked,
    }
}

fn work(transport: &mut Transport, link: LinkId, budget: &mut u32) -> bool {
    let mut are_messages = true;
    for incoming in transport.take_messages(link) {
        are_messages &= Message::read(&incoming.payload).is_ok_and(|message| {
            [message.annotations, message.application, message.expiry].into_iter().for_each(visit);
            message::encode(|answer| Properties::correlated(message.request_id()).write(answer));
            message.body().is_ok()
        });
        transport.settle(link, incoming.receipt, None);
    }
    while let Some((delivery, settled)) = transport.take_outcome(link, None) {
        transport.confirm(link, delivery, Some(settled.outcome));
    }
    // With endless credit a link would never rest.
    if let Some(left) = budget.checked_sub(1) {
        *budget = left;
        transport.send(link, &[0; 2 * FRAME_BYTES as usize]);
        transport.send(link, &[]);
    }
    if transport.is_detached(link) {
        transport.release(link);
    }
    are_messages
}

fn visit(value: Value<'_>) {
    drop((value.descriptor(), value.to_text()));
    value.items().for_each(visit);
}

fn check(mut output: &[u8]) {
    while !output.is_empty() {
        let header = output.strip_prefix(SASL_HEADER).or(output.strip_prefix(AMQP_HEADER));
        output = header.unwrap_or_else(|| {
            let frame = Frame::read(output, usize::MAX).ok().flatten().expect("a whole frame");
            assert!(frame.body.is_empty() || frame.performative().is_ok(), "{frame:?}");
            &output[frame.bytes..]
        });
    }
}
