//! Separates the subscription identifiers of a 5.0 PUBLISH from the rest of the packet.

use super::{put_varint, read_varint, take};
use bytes::{Buf, BufMut};

/// Splits `frame`, which is a whole PUBLISH. Returns the packet without its subscription
/// identifiers, and the identifiers in order. Returns `None` if the lengths in the packet do not
/// add up. \[MQTT-3.3.2.3\]
pub(super) fn extract(frame: &[u8]) -> Option<(Vec<u8>, Vec<u32>)> {
    let mut rest = frame;
    let first = take(&mut rest, 1)?[0];
    read_varint(&mut rest)?;
    let mut head = Vec::new();
    let topic = rest;
    skip_length_prefixed(&mut rest)?;
    if first & 0b0110 != 0 {
        take(&mut rest, 2)?;
    }
    head.put_slice(&topic[..topic.len() - rest.len()]);
    let properties_len = usize::try_from(read_varint(&mut rest)?).ok()?;
    let mut properties = take(&mut rest, properties_len)?;
    let (mut kept, mut ids) = (Vec::new(), Vec::new());
    while properties.has_remaining() {
        let start = properties;
        match take(&mut properties, 1)?[0] {
            0x0b => {
                ids.push(read_varint(&mut properties)?);
                continue;
            }
            0x01 => take(&mut properties, 1).map(drop)?,
            0x23 => take(&mut properties, 2).map(drop)?,
            0x02 => take(&mut properties, 4).map(drop)?,
            0x26 => {
                skip_length_prefixed(&mut properties)?;
                skip_length_prefixed(&mut properties)?;
            }
            0x03 | 0x08 | 0x09 => skip_length_prefixed(&mut properties)?,
            _ => return None,
        }
        kept.put_slice(&start[..start.len() - properties.len()]);
    }
    put_varint(&mut head, kept.len())?;
    head.extend(kept);
    head.put_slice(rest);
    let mut out = vec![first];
    put_varint(&mut out, head.len())?;
    out.extend(head);
    Some((out, ids))
}

fn skip_length_prefixed(rest: &mut &[u8]) -> Option<()> {
    let len = usize::from(take(rest, 2)?.get_u16());
    take(rest, len).map(drop)
}
