// A runtime-agnostic client with retries and its own error type. It needs mtaio's `policy` feature,
// and mtaio-sim for its test.

use std::assert_matches;
use std::io;
use std::time::Duration;

use mtaio::policy::{Policy, PolicyError, Retry};
use mtaio::time::Deadline;
use mtaio::{ConfigError, DynRuntime, Runtime};

#[derive(Debug)]
#[non_exhaustive]
pub enum WeatherError {
    /// The request failed.
    Request(io::Error),
    /// The request timed out.
    TimedOut,
    /// Earlier requests failed, so this one was not sent.
    Unavailable,
}

impl From<PolicyError<io::Error>> for WeatherError {
    fn from(error: PolicyError<io::Error>) -> Self {
        error.into_last_failure().map_or_else(
            |error| if error.is_refused() { Self::Unavailable } else { Self::TimedOut },
            Self::Request,
        )
    }
}

pub struct Weather {
    rt: DynRuntime,
    requests: Policy<io::Error>,
}

impl Weather {
    pub fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
        let retry = Retry::builder()
            .unlimited_attempts() // The deadline ends them.
            .give_up_if(|error: &io::Error| error.kind() == io::ErrorKind::NotFound)
            .build()?;
        Ok(Self { rt: DynRuntime::new(rt), requests: Policy::builder(rt).retry(retry).build()? })
    }

    /// Returns the forecast for a city, or an error after `limit`.
    pub async fn forecast(&self, city: &str, limit: Duration) -> Result<String, WeatherError> {
        let request = self.requests.run(|_attempt| send(city));
        let reply = Deadline::after(&self.rt, limit).run(&self.rt, request).await;
        Ok(reply.unwrap_or_else(|elapsed| Err(elapsed.into()))?)
    }
}

async fn send(city: &str) -> io::Result<String> {
    match city {
        "atlantis" => Err(io::ErrorKind::NotFound.into()),
        "nowhere" => std::future::pending().await,
        _ => Ok("sunny".into()), // Your request.
    }
}

#[test]
fn a_caller_limits_the_time() {
    mtaio_sim::Sim::run(0, async |rt| {
        let weather = Weather::new(&rt).unwrap();
        let ask = async |city| weather.forecast(city, Duration::from_secs(2)).await;
        assert_eq!(ask("oslo").await.unwrap(), "sunny");
        assert_matches!(ask("atlantis").await, Err(WeatherError::Request(_)));
        assert_matches!(ask("nowhere").await, Err(WeatherError::TimedOut));
    });
}
