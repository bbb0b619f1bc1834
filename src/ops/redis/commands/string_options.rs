//! The options of SET, MSETEX and GETEX. As in Redis, an option may be repeated, and only its last argument counts.

use super::expiry::parse_expiry;
use crate::message::operation::{Action, Conditional, Operation, Returns};
use crate::message::{Condition, Expiry};
use crate::ops::redis::response::{Response, syntax_error};
use crate::ops::redis::text::TEXT_BYTES_MAX;
use bytes::Bytes;

/// The options of SET.
#[derive(PartialEq, Debug)]
pub(super) struct SetOptions {
    pub(super) condition: Option<Condition>,
    /// The `GET` option.
    pub(super) returns_previous: bool,
    pub(super) expiry: Expiry,
}

impl SetOptions {
    /// `string_for_digest` returns the argument of the IFEQ that has the same outcome as IFDEQ with a digest.
    pub(super) fn parse(
        mut args: &[Bytes],
        string_for_digest: &dyn Fn(&[u8]) -> Result<Bytes, Response>,
    ) -> Result<SetOptions, Response> {
        let mut condition = Exclusive(None);
        let mut expiry = Exclusive(None);
        let mut returns_previous = false;

        while let Some(option) = args.split_off_first() {
            let mut argument = || args.split_off_first().ok_or_else(syntax_error);
            match &option.to_ascii_uppercase()[..] {
                b"GET" => returns_previous = true,
                b"NX" => condition.choose(option, Condition::Absent)?,
                b"XX" => condition.choose(option, Condition::Present)?,
                b"IFEQ" | b"IFDEQ" => condition.choose(option, Condition::Equals(argument()?.clone()))?,
                b"IFNE" | b"IFDNE" => condition.choose(option, Condition::Differs(argument()?.clone()))?,
                b"KEEPTTL" => expiry.choose(option, Ok(Expiry::Keep))?,
                unit @ (b"EX" | b"PX" | b"EXAT" | b"PXAT") => expiry.choose(option, parse_expiry(unit, argument()?, "set"))?,
                _ => return Err(syntax_error()),
            }
        }

        let expiry = expiry.chosen().unwrap_or(Ok(Expiry::Never))?;
        if let Some((option, Condition::Equals(argument) | Condition::Differs(argument))) = &mut condition.0
            && (option.eq_ignore_ascii_case(b"IFDEQ") || option.eq_ignore_ascii_case(b"IFDNE"))
        {
            *argument = string_for_digest(argument)?;
        }
        Ok(SetOptions { condition: condition.chosen(), returns_previous, expiry })
    }

    #[inline]
    pub(super) fn into_operation(self, value: Bytes) -> Operation {
        let SetOptions { condition, returns_previous, expiry } = self;
        match condition {
            _ if returns_previous => exchange(condition, Action::Put(value, expiry)),
            None => Operation::Put(value, expiry),
            Some(condition) => {
                let needs_string = matches!(condition, Condition::Equals(_) | Condition::Differs(_));
                Conditional { needs_string, ..Conditional::new([condition], Action::Put(value, expiry), Returns::Status) }.into()
            }
        }
    }
}

/// An operation that replies with the previous string, whether or not its condition holds.
pub(super) fn exchange(condition: Option<Condition>, action: Action) -> Operation {
    // A value that is too large to return must not be changed.
    let conditions = [Condition::NoObjectAbove(TEXT_BYTES_MAX)].into_iter().chain(condition);
    Conditional::new(conditions, action, Returns::Previous).on_string().into()
}

/// The options of MSETEX.
pub(super) struct MsetexOptions {
    /// True for XX, and false for NX.
    pub(super) must_exist: Option<bool>,
    pub(super) expiry: Expiry,
}

impl MsetexOptions {
    pub(super) fn parse(mut args: &[Bytes]) -> Result<MsetexOptions, Response> {
        let mut must_exist = Exclusive(None);
        let mut expiry = Exclusive(None);
        while let Some(option) = args.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                b"NX" => must_exist.choose(option, false)?,
                b"XX" => must_exist.choose(option, true)?,
                b"KEEPTTL" => expiry.choose(option, Ok(Expiry::Keep))?,
                unit @ (b"EX" | b"PX" | b"EXAT" | b"PXAT") => {
                    expiry.choose(option, parse_expiry(unit, args.split_off_first().ok_or_else(syntax_error)?, "msetex"))?;
                }
                _ => return Err(syntax_error()),
            }
        }
        Ok(MsetexOptions { must_exist: must_exist.chosen(), expiry: expiry.chosen().unwrap_or(Ok(Expiry::Never))? })
    }
}

/// The options of GETEX.
pub(super) struct GetexOptions {
    /// The new expiry, if any. Redis reports an invalid time only if the key holds a string.
    pub(super) expiry: Option<Result<Expiry, Response>>,
}

impl GetexOptions {
    pub(super) fn parse(mut args: &[Bytes]) -> Result<GetexOptions, Response> {
        let mut expiry = Exclusive(None);
        while let Some(option) = args.split_off_first() {
            let parsed = match &option.to_ascii_uppercase()[..] {
                b"PERSIST" => Ok(Expiry::Never),
                unit @ (b"EX" | b"PX" | b"EXAT" | b"PXAT") => {
                    parse_expiry(unit, args.split_off_first().ok_or_else(syntax_error)?, "getex")
                }
                _ => return Err(syntax_error()),
            };
            expiry.choose(option, parsed)?;
        }
        Ok(GetexOptions { expiry: expiry.chosen() })
    }
}

/// The name and value of at most one of several mutually exclusive options.
struct Exclusive<'a, T>(Option<(&'a [u8], T)>);

impl<'a, T> Exclusive<'a, T> {
    fn choose(&mut self, name: &'a [u8], value: T) -> Result<(), Response> {
        match self.0.replace((name, value)) {
            Some((earlier, _)) if !earlier.eq_ignore_ascii_case(name) => Err(syntax_error()),
            _ => Ok(()),
        }
    }

    fn chosen(self) -> Option<T> {
        self.0.map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &'static str) -> Result<SetOptions, Response> {
        SetOptions::parse(&text.split_whitespace().map(Bytes::from).collect::<Vec<_>>(), &|_| Ok("stored".into()))
    }

    #[test]
    fn set_options_combine_and_repeat_in_any_case() {
        for (text, condition, returns_previous, expiry) in [
            ("", None, false, Expiry::Never),
            ("EX x ex 10", None, false, Expiry::After(10_000)),
            ("nx PX 10 NX", Some(Condition::Absent), false, Expiry::After(10)),
            ("KeepTTL get XX", Some(Condition::Present), true, Expiry::Keep),
            ("ifdne 0", Some(Condition::Differs("stored".into())), false, Expiry::Never),
            ("IFEQ a ifeq get", Some(Condition::Equals("get".into())), false, Expiry::Never),
        ] {
            assert_eq!(parse(text), Ok(SetOptions { condition, returns_previous, expiry }), "{text}");
        }
    }

    #[test]
    fn conflicting_or_invalid_set_options_are_rejected() {
        for text in [
            "EX 1 PX 1",
            "EX",
            "EX 0 what",
            "PERSIST",
            "NX XX",
            "IFEQ",
            "IFEQ a NX",
            "XX IFNE a",
            "IFEQ a IFNE b",
            "IFEQ a IFDEQ b",
        ] {
            assert_eq!(parse(text), Err(syntax_error()), "{text}");
        }
        for text in ["EX 0", "EX -1", "PX x", "EX 9223372036854775807"] {
            assert!(parse(text).is_err_and(|error| error != syntax_error()), "{text}");
        }
    }
}
