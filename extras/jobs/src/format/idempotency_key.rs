//! The `Idempotency-Key` of a job and of a step. Servers store these keys, so the encodings must never change.

/// The longest key that common servers accept, including `IdempotencyLayer`.
const MAX_LENGTH: usize = 255;

/// Maps an id of up to 200 bytes to a valid key. Different ids never share a key.
pub(crate) fn encode(id: &str) -> String {
    let mut key = String::with_capacity(id.len());
    for byte in id.bytes() {
        if is_literal(byte) {
            key.push(byte.into());
        } else {
            key.push_str(&format!("%{byte:02X}"));
        }
    }
    if key.len() <= MAX_LENGTH { key } else { base85(id.as_bytes()) }
}

/// The UUID namespace of step keys.
const STEP_NAMESPACE: &[u8; 16] = b"mtaio job step 1";

/// The UUID namespace of job keys.
const JOB_NAMESPACE: &[u8; 16] = b"mtaio job kind 1";

/// Returns the key of a job. It leaves out the push time, so that pushing an id again doesn't
/// repeat its effect.
pub(crate) fn of_job(queue: &str, id: &str) -> String {
    uuid(sha1_smol::Sha1::from(JOB_NAMESPACE), &[queue, id])
}

/// Returns the key of a step.
pub(crate) fn of_step(queue: &str, id: &str, pushed_at_micros: u64, step: &str) -> String {
    let mut hash = sha1_smol::Sha1::from(STEP_NAMESPACE);
    hash.update(&pushed_at_micros.to_be_bytes());
    uuid(hash, &[queue, id, step])
}

/// Returns a version 5 UUID, which fits even where keys are limited to 36 characters.
fn uuid(mut hash: sha1_smol::Sha1, texts: &[&str]) -> String {
    for text in texts {
        hash.update(&(text.len() as u64).to_be_bytes());
        hash.update(text.as_bytes());
    }
    let mut bytes = hash.digest().bytes();
    // Set the version and the variant.
    bytes[6] = (bytes[6] & 0x0F) | 0x50;
    bytes[8] = (bytes[8] & 0x3F) | 0x80;
    let hex =
        |part: &[u8]| part.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&bytes[part])).join("-")
}

/// Whether a byte can appear unescaped in a key without quotes.
const fn is_literal(byte: u8) -> bool {
    byte.is_ascii_graphic() && !matches!(byte, b'"' | b'%' | b',' | b';' | b'\\')
}

/// Encodes 4 bytes as 5 characters, so a 200-byte id fits. The `%%` prefix can't collide with a percent-encoded key.
fn base85(bytes: &[u8]) -> String {
    let digits: Vec<char> = (0..=127).filter(|byte| is_literal(*byte)).map(char::from).collect();
    let mut key = "%%".to_owned();
    for chunk in bytes.chunks(4) {
        let mut number = chunk.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte));
        for _ in 0..=chunk.len() {
            key.push(digits[number % 85]);
            number /= 85;
        }
    }
    key
}
