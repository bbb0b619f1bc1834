//! Keeps the password of a Redis URL out of error messages, which quote an argument that is in the wrong place.

/// Libraries have many schemes, such as `redis+sentinel`, but each has one of these words.
const SCHEME_WORDS: [&str; 5] = ["redis", "valkey", "sentinel", "unix", "socket"];

/// Shortens each such URL of the command line to its scheme, wherever a message has it. The path of a socket loses its query.
pub(super) fn hide(message: String) -> String {
    std::env::args_os().fold(message, |message, argument| hide_argument(message, &argument.to_string_lossy()))
}

fn hide_argument(message: String, argument: &str) -> String {
    let Some((separator, rest)) = secret_part(argument) else { return message };
    let quoted = format!("{rest:?}");
    let escaped = &quoted[1..quoted.len() - 1];
    let hidden = format!("{separator}…");
    message.replace(&format!("{separator}{rest}"), &hidden).replace(&format!("{separator}{escaped}"), &hidden)
}

/// The end of an argument that may have a password, and the separator before it.
fn secret_part(argument: &str) -> Option<(&'static str, &str)> {
    if let Some((scheme, rest)) = argument.split_once("://") {
        let is_of_redis = SCHEME_WORDS.iter().any(|word| scheme.to_lowercase().contains(word));
        let may_have_password = rest.contains(['@', '?']);
        return (is_of_redis && may_have_password).then_some(("://", rest));
    }

    let (_, query) = argument.split_once('?')?;
    query.to_lowercase().contains("pass").then_some(("?", query))
}
