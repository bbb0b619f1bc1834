//! JSON pretty-printing.

/// Puts each member and element on its own line, preserving numbers, strings and order.
///
/// Expects compact JSON, as found in responses. Other input gives unspecified output but does not panic.
pub(super) fn indent(json: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;

    for (at, byte) in json.iter().enumerate() {
        if in_string {
            out.push(*byte);
            in_string = escaped || *byte != b'"';
            escaped = *byte == b'\\' && !escaped;
            continue;
        }

        let empty = |open: u8| at > 0 && json[at - 1] == open;
        match byte {
            b'{' | b'[' => {
                out.push(*byte);
                depth += 1;
                if !matches!(json.get(at + 1), Some(b'}' | b']')) {
                    new_line(&mut out, depth);
                }
            }
            b'}' | b']' => {
                depth = depth.saturating_sub(1);
                if !empty(b'{') && !empty(b'[') {
                    new_line(&mut out, depth);
                }
                out.push(*byte);
            }
            b',' => {
                out.push(b',');
                new_line(&mut out, depth);
            }
            b':' => out.extend(b": "),
            _ => {
                in_string = *byte == b'"';
                out.push(*byte);
            }
        }
    }
    out
}

fn new_line(out: &mut Vec<u8>, depth: usize) {
    out.push(b'\n');
    out.extend(std::iter::repeat_n(b' ', depth * 2));
}

#[cfg(test)]
mod tests {
    use super::indent;

    #[test]
    fn indents_members_and_elements_but_preserves_strings() {
        let shown = indent(br#"{"a":{"b\"{,":[1,2.50],"c":[]},"d":{},"e":"x\\"}"#);
        let expected = "{\n  \"a\": {\n    \"b\\\"{,\": [\n      1,\n      2.50\n    ],\n    \"c\": []\n  },\n  \"d\": {},\n  \"e\": \"x\\\\\"\n}";
        assert_eq!(String::from_utf8(shown).unwrap(), expected);
    }

    #[test]
    fn invalid_json_does_not_panic() {
        for text in ["", "}}}", "[{", "\"\\", ",:,", "]["] {
            indent(text.as_bytes());
        }
    }
}
