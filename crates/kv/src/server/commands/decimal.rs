//! Sums of decimal fractions, for `INCRBYFLOAT`.

/// Digits behind the point, as Redis has them.
const PLACES: i32 = 17;
const ONE: i128 = 10_i128.pow(PLACES as u32);

pub(crate) const NO_FLOAT: &str = "value is not a valid float";

/// Adds two numbers and writes the sum without needless zeros.
///
/// The sum is exact up to 17 digits behind the point if it is below 10^21. Beyond that it is as exact as a `f64`.
///
/// # Errors
/// The text of Redis if one of the two is no number, or the sum is none.
pub(crate) fn add(one: &[u8], other: &[u8]) -> Result<String, &'static str> {
    if let (Some(one), Some(other)) = (parse(one), parse(other))
        && let Some(sum) = one.checked_add(other)
    {
        return Ok(write(sum));
    }
    let sum = float(one)? + float(other)?;
    if sum.is_finite() {
        Ok(sum.to_string())
    } else {
        Err("increment would produce NaN or Infinity")
    }
}

fn float(text: &[u8]) -> Result<f64, &'static str> {
    let text = std::str::from_utf8(text).map_err(|_| NO_FLOAT)?;
    let number = text.parse::<f64>().ok().filter(|number| !number.is_nan());
    number.ok_or(NO_FLOAT)
}

/// Reads a number as a multiple of 10^-17. Returns `None` if it is no number or too large.
fn parse(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok()?;
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (negative, digits) = match mantissa.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, mantissa.strip_prefix('+').unwrap_or(mantissa)),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.len() + fraction.len() == 0 {
        return None;
    }
    let mut number = 0_i128;
    for digit in whole.bytes().chain(fraction.bytes()) {
        let digit = digit.is_ascii_digit().then(|| i128::from(digit - b'0'))?;
        number = number.checked_mul(10)?.checked_add(digit)?;
    }
    let shift = exponent
        .checked_add(PLACES)?
        .checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let power = 10_i128.checked_pow(shift.unsigned_abs());
    let number = if shift >= 0 {
        number.checked_mul(power?)?
    } else {
        // Digits beyond the precision are rounded.
        power.map_or(0, |power| (number + power / 2) / power)
    };
    Some(if negative { -number } else { number })
}

fn write(number: i128) -> String {
    let sign = if number < 0 { "-" } else { "" };
    let number = number.unsigned_abs();
    let (whole, fraction) = (number / ONE.unsigned_abs(), number % ONE.unsigned_abs());
    let fraction = format!("{fraction:017}");
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{sign}{whole}{point}{fraction}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_written_as_redis_writes_them() {
        for (one, other, sum) in [
            ("10.50", "0.1", "10.6"),
            ("0.1", "0.2", "0.3"),
            ("5.0e3", "2.0e2", "5200"),
            ("1.5", "-1.5", "0"),
            ("-1", "-.25", "-1.25"),
            ("3", "0", "3"),
            ("17179869184", "1.5", "17179869185.5"),
            ("1e30", "0", "1000000000000000000000000000000"),
        ] {
            assert_eq!(add(one.as_bytes(), other.as_bytes()).as_deref(), Ok(sum));
        }
        for bad in ["", "-", ".", "abc", " 1", "1 ", "nan", "1e", "\u{130}"] {
            assert_eq!(add(b"1", bad.as_bytes()), Err(NO_FLOAT), "{bad}");
        }
        for (one, other) in [("1.7e308", "1.7e308"), ("1", "inf")] {
            let sum = add(one.as_bytes(), other.as_bytes());
            assert_eq!(sum, Err("increment would produce NaN or Infinity"));
        }
    }
}
