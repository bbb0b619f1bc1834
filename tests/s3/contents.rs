//! One object of each kind, for the tests and fixtures of backups and storage formats.

use crate::harness::s3::{Request, S3, completion, pattern};

const HEADERS: [(&str, &str); 3] = [("content-type", "text/csv"), ("cache-control", "no-store"), ("x-amz-meta-owner", "ada")];
const FIRST_PART_BYTES: usize = (5 << 20) + 7;
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>https://a.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
    </CORSRule></CORSConfiguration>";

/// Each object's name, data and ETag.
pub fn objects() -> [(&'static str, Vec<u8>, &'static str); 4] {
    [
        ("chunked", pattern(70_000, 1), "84d5b9fc2ec0442e5c7e18ba2172ac86"),
        ("empty", Vec::new(), "d41d8cd98f00b204e9800998ecf8427e"),
        ("inline", b"123456789".into(), "25f9e794323b453885f5181f1b624d0b"),
        ("parts", pattern(FIRST_PART_BYTES + 600_000, 2), "cce554fb1719c0a45c88fb520144ffaf-2"),
    ]
}

/// Creates the bucket `kept`. The second part is uploaded first, so that the chunks are out of order.
pub fn write(s3: &S3) {
    s3.call("PUT /kept").ok();
    s3.send(Request::new("PUT /kept?cors=").body(CORS)).ok();
    let [whole @ .., (_, data, _)] = objects();
    for (name, data, _) in whole {
        let request = Request::new(&format!("PUT /kept/{name}")).header("x-amz-sdk-checksum-algorithm", "CRC32").body(data);
        s3.send(request.headers(&HEADERS)).ok();
    }
    let upload = s3.begin_upload("/kept/parts", &HEADERS);
    let second = s3.upload_part(&upload, 7, &data[FIRST_PART_BYTES..]);
    s3.send(completion(&upload, &[s3.upload_part(&upload, 1, &data[..FIRST_PART_BYTES]), second])).ok();
}

pub fn assert(s3: &S3) {
    assert_eq!(s3.call("GET /").fields("Name"), ["kept"]);
    assert_eq!(s3.call("GET /kept?cors=").fields("AllowedOrigin"), ["https://a.example"]);
    assert_eq!(s3.call("GET /kept").fields("Size"), objects().map(|(_, data, _)| data.len().to_string()));
    for (name, data, etag) in objects() {
        let response = s3.call(&format!("GET /kept/{name}")).ok();
        assert!(response.body == data, "{name}");
        assert_eq!(response.headers["etag"], format!("\"{etag}\""), "{name}");
        assert_eq!(HEADERS.map(|(name, _)| (name, response.headers[name].as_str())), HEADERS, "{name}");
    }
    let inline = s3.send(Request::new("HEAD /kept/inline").header("x-amz-checksum-mode", "ENABLED"));
    assert_eq!(inline.headers["x-amz-checksum-crc32"], "y/Q5Jg==");
    assert_eq!(s3.call("HEAD /kept/parts?partNumber=2").headers["content-length"], "600000");
}
