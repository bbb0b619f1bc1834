//! Headers that let a browser play a large audio or video object from its URL.

/// The content security policy of audio and video. A browser wraps them in a page that requests the same URL again, which it can do
/// only from the same origin. Scripts remain forbidden.
pub(super) const MEDIA_POLICY: &str = "default-src 'none'; media-src 'self'; sandbox allow-same-origin";

/// The content type implied by a key's extension. `curl -T` sends none, and browsers save untyped data instead of playing it.
pub(super) fn implied_type(key: &[u8]) -> Option<&'static str> {
    let extension = &key[memchr::memrchr(b'.', key)? + 1..];
    Some(match &extension.to_ascii_lowercase()[..] {
        b"mp4" | b"m4v" => "video/mp4",
        b"webm" => "video/webm",
        b"ogv" => "video/ogg",
        b"mov" => "video/quicktime",
        b"mkv" => "video/x-matroska",
        b"mp3" => "audio/mpeg",
        b"m4a" => "audio/mp4",
        b"ogg" | b"opus" => "audio/ogg",
        b"flac" => "audio/flac",
        b"wav" => "audio/wav",
        _ => return None,
    })
}

/// True for audio and video, unless a browser could take the type for a document: it may end in `+xml`, or list a second type.
pub(super) fn is_media(content_type: &str) -> bool {
    content_type.split_once('/').is_some_and(|(kind, rest)| {
        (kind.eq_ignore_ascii_case("video") || kind.eq_ignore_ascii_case("audio")) && !rest.contains(['+', '/'])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_audio_and_video_are_recognized() {
        assert_eq!(implied_type(b"films/a.b.MP4"), Some("video/mp4"));
        for key in ["mp4", "a.html", "a.svg", "a.mp4/b", "a."] {
            assert_eq!(implied_type(key.as_bytes()), None, "{key}");
        }
        assert!(is_media("Video/webm; codecs=\"vp9, opus\""));
        for other in ["text/html", "video/a+xml", "video/mp4;, text/html"] {
            assert!(!is_media(other), "{other}");
        }
    }
}
