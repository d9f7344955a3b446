// A stateful pipeline stage. It needs futures.
//
// If `push` emits earlier items but keeps the current item for later, it must call `out.hold()`.
// Otherwise, `serve` acknowledges that item too early.

use std::convert::Infallible;

use futures::stream;
use mtaio::pipeline::{Emit, Transform, pipeline};

/// Joins indented lines, such as a stack trace, to the line before them.
#[derive(Clone, Default)]
struct Multiline(Option<String>);

impl Transform<String> for Multiline {
    type Out = String;
    type Err = Infallible;

    async fn push(&mut self, line: String, out: &mut Emit<String>) -> Result<(), Infallible> {
        match &mut self.0 {
            Some(message) if line.starts_with(' ') => message.push_str(&line),
            _ => {
                out.extend(self.0.replace(line));
                out.hold(); // This line isn't part of the message that was just emitted.
            }
        }
        Ok(())
    }

    async fn finish(&mut self, out: &mut Emit<String>) -> Result<(), Infallible> {
        out.extend(self.0.take());
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let join = pipeline::<Infallible>().transform(Multiline::default()).build()?;
    let lines = stream::iter(["error", " at main", "done"].map(String::from));
    let (messages, _) = join.run(&mtaio_tokio::Tokio::current()?, lines).collect().await;
    assert_eq!(messages, ["error at main", "done"]);
    Ok(())
}
