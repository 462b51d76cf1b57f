//! The bytes of an encrypted result. `docs/internals/libraries.md` specifies them.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::key_ring::{Key, Secret, is_key_id};
use crate::error::{Error, ErrorKind};

/// No UTF-8 text and no stored HTTP response begins with 0xFF.
const MAGIC: &[u8] = b"\xFFIDE";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;

pub(crate) fn is_encrypted(stored: &[u8]) -> bool {
    stored.starts_with(MAGIC)
}

pub(super) fn encrypt(with: &Key, key: &[u8], fingerprint: &[u8], result: &[u8]) -> Result<Vec<u8>, Error> {
    let mut salt = [0; SALT_BYTES];
    getrandom::fill(&mut salt)
        .map_err(|error| Error::new(ErrorKind::Randomness, format!("no random salt: {error}"), false))?;
    let id_bytes = u8::try_from(with.id.len()).expect("a key id has at most 128 bytes");
    let header = [MAGIC, &[VERSION, id_bytes], with.id.as_bytes(), &salt].concat();
    let mut ciphertext = result.to_vec();
    let (cipher, nonce, aad) = cipher(&with.secret, &header, key, fingerprint);
    cipher
        .seal_in_place_append_tag(nonce, aad, &mut ciphertext)
        .map_err(|_| Error::invalid("the result is too large to encrypt"))?;
    Ok([header, ciphertext].concat())
}

pub(super) fn key_id(stored: &[u8]) -> Result<&str, Error> {
    let Some([VERSION, id_bytes, rest @ ..]) = stored.strip_prefix(MAGIC) else {
        return Err(undecryptable());
    };
    let id = rest.get(..usize::from(*id_bytes)).filter(|id| is_key_id(id));
    id.and_then(|id| str::from_utf8(id).ok())
        .ok_or_else(undecryptable)
}

pub(super) fn decrypt(
    secret: &Secret,
    key: &[u8],
    fingerprint: &[u8],
    mut stored: Vec<u8>,
) -> Result<Vec<u8>, Error> {
    let header_bytes = MAGIC.len() + 2 + key_id(&stored)?.len() + SALT_BYTES;
    let (header, ciphertext) = stored
        .split_at_mut_checked(header_bytes)
        .ok_or_else(undecryptable)?;
    let (cipher, nonce, aad) = cipher(secret, header, key, fingerprint);
    let result = cipher.open_in_place(nonce, aad, ciphertext);
    result.map(|result| result.to_vec()).map_err(|_| undecryptable())
}

/// Each salt gives an AES key for one result, so the nonce can be constant. Random nonces under one key would reach the
/// limit of GCM within weeks.
fn cipher(
    secret: &Secret,
    header: &[u8],
    key: &[u8],
    fingerprint: &[u8],
) -> (LessSafeKey, Nonce, Aad<Vec<u8>>) {
    let extracted = Salt::new(HKDF_SHA256, &header[header.len() - SALT_BYTES..]).extract(&secret.0);
    let expanded = extracted.expand(&[b"idemd result 1"], &AES_256_GCM);
    let cipher = LessSafeKey::new(expanded.expect("HKDF can supply 32 bytes").into());
    let mut associated = Vec::new();
    for field in [header, key, fingerprint] {
        // The server accepts no longer key.
        associated.extend(u32::try_from(field.len()).unwrap_or(u32::MAX).to_be_bytes());
        associated.extend(field);
    }
    (
        cipher,
        Nonce::assume_unique_for_key([0; NONCE_LEN]),
        Aad::from(associated),
    )
}

fn undecryptable() -> Error {
    let text = "the stored result cannot be decrypted: it is damaged or moved, has a newer format, or needs another secret";
    Error::new(ErrorKind::Undecryptable, text, false)
}
