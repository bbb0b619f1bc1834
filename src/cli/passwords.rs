//! Keeps the password of a Redis URL out of error messages, which quote an argument that is in the wrong place.

/// Libraries have many schemes, such as `redis+sentinel`, but each has one of these words.
const SCHEME_WORDS: [&str; 4] = ["redis", "valkey", "sentinel", "unix"];

/// Shortens each such URL of the command line to its scheme, wherever a message has it.
pub(super) fn hide(message: String) -> String {
    std::env::args_os().fold(message, |message, argument| hide_argument(message, &argument.to_string_lossy()))
}

fn hide_argument(message: String, argument: &str) -> String {
    let Some((scheme, rest)) = argument.split_once("://") else { return message };
    let is_of_redis = SCHEME_WORDS.iter().any(|word| scheme.to_lowercase().contains(word));
    let may_have_password = rest.contains(['@', '?']);
    if !is_of_redis || !may_have_password {
        return message;
    }

    let quoted = format!("{rest:?}");
    let escaped = &quoted[1..quoted.len() - 1];
    message.replace(&format!("://{rest}"), "://…").replace(&format!("://{escaped}"), "://…")
}
