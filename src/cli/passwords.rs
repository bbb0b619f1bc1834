//! Keeps the password of a Redis URL out of error messages, which quote an argument that is in the wrong place.

/// Libraries have many schemes, such as `redis+sentinel`, but each has one of these words.
const SCHEME_WORDS: [&str; 5] = ["redis", "valkey", "sentinel", "unix", "socket"];
/// A password follows one of these in the query of a socket's path, or in a connection string of .NET.
const PARAMETERS: [&str; 2] = ["password=", "pass="];

/// Shortens each such URL of the command line to its scheme, wherever a message has it. Other arguments end before a password.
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
fn secret_part(argument: &str) -> Option<(&str, &str)> {
    if let Some((scheme, rest)) = argument.split_once("://") {
        let is_of_redis = SCHEME_WORDS.iter().any(|word| scheme.to_lowercase().contains(word));
        if is_of_redis && rest.contains(['@', '?']) {
            return Some(("://", rest));
        }
    } else if let Some(rest) = after_user(argument) {
        return Some((":", rest));
    }

    let lowercase = argument.to_ascii_lowercase();
    PARAMETERS.iter().find_map(|name| Some(argument[lowercase.find(name)?..].split_at(name.len())))
}

/// The part after the user in `:PASSWORD@HOST` or `USER:PASSWORD@HOST:PORT`. A key such as `user:ada@example.com` is neither.
fn after_user(argument: &str) -> Option<&str> {
    let (user, rest) = argument.split_once(':')?;
    let (_, address) = rest.rsplit_once('@')?;
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.starts_with(|c: char| c.is_ascii_digit()));
    if user.is_empty() || has_port { Some(rest) } else { None }
}
