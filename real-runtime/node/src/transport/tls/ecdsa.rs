//! Verifies the ECDSA signatures that ring lacks: those with SHA-512, and those of P-521 keys.
//!
//! Roots often sign their intermediate CAs that way. The code is slow and not constant-time, and runs only on
//! the operator's own CA file, whose contents are public. It must not be used for the certificates of peers.

use sha2::{Digest as _, Sha256, Sha384, Sha512};
use x509_parser::certificate::X509Certificate;
use x509_parser::num_bigint::{BigInt, Sign};
use x509_parser::prelude::FromDer as _;
use x509_parser::signature_value::EcdsaSigValue;

/// The common prefix of `ecdsa-with-SHA256`, `-SHA384` and `-SHA512` (RFC 5758, section 3.2).
const ECDSA_WITH_SHA2: &[u8] = b"\x2a\x86\x48\xce\x3d\x04\x03";

/// A curve y² = x³ - 3x + b, with its parameters in hexadecimal.
struct Curve {
    oid: &'static [u8],
    prime: &'static str,
    order: &'static str,
    base_x: &'static str,
    base_y: &'static str,
}

/// P-256, P-384 and P-521, as `openssl ecparam -param_enc explicit` prints them.
const CURVES: [Curve; 3] = [
    Curve {
        oid: b"\x2a\x86\x48\xce\x3d\x03\x01\x07",
        prime: "ffffffff00000001000000000000000000000000ffffffffffffffffffffffff",
        order: "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551",
        base_x: "6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296",
        base_y: "4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5",
    },
    Curve {
        oid: b"\x2b\x81\x04\x00\x22",
        prime: "fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffeffffffff0000000000000000\
            ffffffff",
        order: "ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196a\
            ccc52973",
        base_x: "aa87ca22be8b05378eb1c71ef320ad746e1d3b628ba79b9859f741e082542a385502f25dbf55296c3a545e38\
            72760ab7",
        base_y: "3617de4a96262c6f5d9e98bf9292dc29f8f41dbd289a147ce9da3113b5f0b8c00a60b1ce1d7e819d7a431d7c\
            90ea0e5f",
    },
    Curve {
        oid: b"\x2b\x81\x04\x00\x23",
        prime: "1fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
            fffffffffffffffffffffffffffffffffffffffffff",
        order: "1fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffa51868783bf2f966b7fcc0\
            148f709a5d03bb5c9b8899c47aebb6fb71e91386409",
        base_x: "c6858e06b70404e9cd9e3ecb662395b4429c648139053fb521f828af606b4d3dbaa14b5e77efe75928fe1dc1\
            27a2ffa8de3348b3c1856a429bf97e7e31c2e5bd66",
        base_y: "11839296a789a3bc0045c8a5fb42c7d1bd998f54449579b446817afbd17273e662c97ee72995ef42640c550b\
            9013fad0761353c7086a272c24088be94769fd16650",
    },
];

/// A point in Jacobian coordinates. Z is 0 at infinity.
type Point = [BigInt; 3];

/// Whether `subject` has a valid ECDSA signature by the key of `issuer`, of a kind that this module supports.
pub(super) fn has_signed(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> bool {
    verify(issuer, subject) == Some(true)
}

fn verify(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> Option<bool> {
    let (key, signed) = (issuer.public_key(), subject.tbs_certificate.as_ref());
    let oid = key.algorithm.parameters.as_ref()?.data;
    let curve = CURVES.iter().find(|curve| curve.oid == oid)?;
    let is_p521 = oid == CURVES[2].oid;
    let digest = match subject.signature_algorithm.algorithm.as_bytes().strip_prefix(ECDSA_WITH_SHA2)? {
        [2] if is_p521 => Sha256::digest(signed).to_vec(),
        [3] if is_p521 => Sha384::digest(signed).to_vec(),
        [4] => Sha512::digest(signed).to_vec(),
        _ => return None,
    };
    let number = |bytes: &[u8]| BigInt::from_bytes_be(Sign::Plus, bytes);
    let [p, n, x, y] = [curve.prime, curve.order, curve.base_x, curve.base_y]
        .map(|hex| BigInt::parse_bytes(hex.as_bytes(), 16).expect("the constants are hexadecimal"));
    let coordinates = key.subject_public_key.data.strip_prefix(&[4])?;
    let (key_x, key_y) = coordinates.split_at(coordinates.len() / 2);
    let (base, key) = ([x, y, 1.into()], [number(key_x), number(key_y), 1.into()]);
    let (_, signature) = EcdsaSigValue::from_der(&subject.signature_value.data).ok()?;
    let (r, s) = (
        BigInt::from_signed_bytes_be(signature.r.as_ref()),
        BigInt::from_signed_bytes_be(signature.s.as_ref()),
    );
    if [&r, &s].iter().any(|value| value.sign() != Sign::Plus || **value >= n) {
        return None;
    }
    let digest = number(&digest) >> (digest.len() as u64 * 8).saturating_sub(n.bits());
    let inverse = s.modinv(&n)?;
    let terms = [(digest * &inverse % &n, base), (&r * &inverse % &n, key)];
    let mut sum: Point = [1.into(), 1.into(), 0.into()];
    for bit in (0..n.bits()).rev() {
        sum = double(&sum, &p);
        for (_, point) in terms.iter().filter(|(factor, _)| factor.bit(bit)) {
            sum = add(&sum, point, &p);
        }
    }
    let [x, _, z] = sum;
    let x = x * (&z * &z).modinv(&p)? % &p;
    Some((x + &p) % &p % &n == r)
}

fn double([x, y, z]: &Point, p: &BigInt) -> Point {
    let (yy, zz) = (y * y % p, z * z % p);
    let (s, m): (BigInt, BigInt) = (x * &yy * 4 % p, (x - &zz) * (x + &zz) * 3 % p);
    let x: BigInt = (&m * &m - &s * 2) % p;
    [x.clone(), (m * (s - x) - &yy * &yy * 8) % p, y * z * 2 % p]
}

/// Adds a point whose Z is 1.
fn add(sum @ [x, y, z]: &Point, point: &Point, p: &BigInt) -> Point {
    let zz = z * z % p;
    let (h, r) = ((&point[0] * &zz - x) % p, (&point[1] * zz * z - y) % p);
    match (z.sign(), h.sign(), r.sign()) {
        (Sign::NoSign, ..) => point.clone(),
        (_, Sign::NoSign, Sign::NoSign) => double(sum, p),
        _ => {
            let hh = &h * &h % p;
            let (hhh, v) = (&hh * &h % p, x * hh % p);
            let x: BigInt = (&r * &r - &hhh - &v * 2) % p;
            [x.clone(), (r * (v - x) - y * hhh) % p, z * h % p]
        }
    }
}
