//! A Python client that is generated from the OpenAPI document, against real peers. The tests are in `test_generated_client.py`.

use crate::harness::process::command;
use crate::harness::{Cluster, Frontend, pytest, tools};

#[tokio::test]
async fn a_generated_python_client_works() {
    if !tools::available("python3", &["-c", "import jsonschema, openapi_python_client, pytest"]) {
        return;
    }
    let cluster = Cluster::new("http-generated", 3).serving(&[Frontend::Http]).form().await;

    let mut python = command("python3");
    python.env("HENGE_URL", format!("http://{}", cluster.endpoints()[0].0));
    pytest::run("http-generated-client", python, &["tests/http/test_generated_client.py"]).await;
    cluster.check_events();
}
