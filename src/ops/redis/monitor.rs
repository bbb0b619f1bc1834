use bytes::Bytes;

#[derive(Default)]
pub(crate) struct ScriptCalls;

impl ScriptCalls {
    pub(crate) fn push(&mut self, _: &[Bytes]) {}
}
