//! Timestamps as text: RFC 3339, as Docker prints it.

use core::fmt;

/// Days from 0000-03-01 to 1970-01-01.
const EPOCH: i64 = 719_468;
/// Days in 400 years, after which the calendar repeats.
const ERA: i64 = 146_097;
const DAY: i64 = 86_400;
/// 0001-01-01T00:00:00Z and the first second of the year 10000, which RFC 3339 cannot write.
const YEARS: core::ops::Range<i64> = -62_135_596_800..253_402_300_800;

/// Writes a timestamp, seconds since 1970 and nanoseconds on top, without the fraction's trailing zeros. Timestamps
/// outside the years 1 to 9999 are written as seconds: RFC 3339 has no form for them.
pub(crate) fn write_rfc3339(f: &mut fmt::Formatter<'_>, seconds: i64, nanos: u32) -> fmt::Result {
    if !YEARS.contains(&seconds) {
        return write!(f, "{seconds}s");
    }
    let (year, month, day) = civil(seconds.div_euclid(DAY));
    let second = seconds.rem_euclid(DAY);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")?;
    if nanos > 0 {
        let digits = format!("{nanos:09}");
        write!(f, ".{}", digits.trim_end_matches('0'))?;
    }
    f.write_str("Z")
}

/// Reads what [`write_rfc3339`] writes, and any other timestamp that RFC 3339 allows, except leap seconds: seconds
/// since 1970 and nanoseconds on top.
pub(crate) fn read_rfc3339(text: &str) -> Option<(i64, u32)> {
    let (date, time) = text.split_at_checked(10)?;
    let (clock, rest) = time.strip_prefix(['T', 't', ' '])?.split_at_checked(8)?;
    let [year, month, day] = numbers(date, '-', [4, 2, 2])?;
    let [hour, minute, second] = numbers(clock, ':', [2, 2, 2])?;
    let digits = rest
        .strip_prefix('.')
        .map_or(0, |rest| rest.bytes().take_while(u8::is_ascii_digit).count());
    let (fraction, zone) = match digits {
        0 => ("", rest),
        1..=9 => rest.get(1..)?.split_at_checked(digits)?,
        _ => return None,
    };
    let nanos = format!("{fraction:0<9}").parse().ok()?;
    let offset = match zone.split_at_checked(1)? {
        ("Z" | "z", "") => 0,
        (sign @ ("+" | "-"), zone) => {
            let [hours, minutes] = numbers(zone, ':', [2, 2])?;
            let offset = (hours < 24 && minutes < 60).then_some(hours * 3600 + minutes * 60)?;
            if sign == "+" { offset } else { -offset }
        }
        _ => return None,
    };
    let days = days(year, month, day);
    let exists = (1..=12).contains(&month) && year > 0 && civil(days) == (year, month, day);
    let exists = exists && hour < 24 && minute < 60 && second < 60;
    exists.then_some((days * DAY + hour * 3600 + minute * 60 + second - offset, nanos))
}

/// Parses numbers with the given digit counts.
fn numbers<const N: usize>(text: &str, between: char, digits: [usize; N]) -> Option<[i64; N]> {
    let mut parts = text.split(between);
    let mut all = [0; N];
    for (number, digits) in all.iter_mut().zip(digits) {
        let part = parts.next()?;
        let is_right = part.len() == digits && part.bytes().all(|byte| byte.is_ascii_digit());
        *number = is_right.then(|| part.parse().ok())??;
    }
    parts.next().is_none().then_some(all)
}

/// Returns the day, counted from 1970-01-01: the reverse of [`civil`].
const fn days(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let (era, year) = (year.div_euclid(400), year.rem_euclid(400));
    era * ERA + 365 * year + year / 4 - year / 100 + (153 * month + 2) / 5 + day - 1 - EPOCH
}

/// Year, month and day of a day counted from 1970-01-01, in the Gregorian calendar.
///
/// Years are counted from March, so that the leap day is a year's last and months before it have
/// lengths that one formula gives.
const fn civil(day: i64) -> (i64, i64, i64) {
    let day = day + EPOCH;
    let era = day.div_euclid(ERA);
    let day = day.rem_euclid(ERA);
    let year = (day - day / 1460 + day / 36_524 - day / (ERA - 1)) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day_of_month = day - (153 * month + 2) / 5 + 1;
    let (year, month) = if month < 10 { (year, month + 3) } else { (year + 1, month - 9) };
    (year + era * 400, month, day_of_month)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(seconds: i64, nanos: u32) -> String {
        struct Moment(i64, u32);
        impl fmt::Display for Moment {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write_rfc3339(f, self.0, self.1)
            }
        }
        Moment(seconds, nanos).to_string()
    }

    #[test]
    fn the_text_is_dockers() {
        assert_eq!(text(0, 0), "1970-01-01T00:00:00Z");
        assert_eq!(text(-1, 999_999_999), "1969-12-31T23:59:59.999999999Z");
        assert_eq!(text(951_782_400, 0), "2000-02-29T00:00:00Z");
        assert_eq!(text(4_107_542_399, 100), "2100-02-28T23:59:59.0000001Z");
        assert_eq!(text(4_107_542_400, 0), "2100-03-01T00:00:00Z");
        assert_eq!(text(1_700_000_000, 120_000_000), "2023-11-14T22:13:20.12Z");
        assert_eq!(text(YEARS.start, 0), "0001-01-01T00:00:00Z");
        assert_eq!(text(YEARS.end - 1, 0), "9999-12-31T23:59:59Z");
        assert_eq!(text(YEARS.end, 0), "253402300800s");
    }

    #[test]
    fn a_moment_is_read_as_it_was_written_and_in_other_zones() {
        for seconds in (YEARS.start..YEARS.end).step_by(86_399 * 37) {
            assert_eq!(read_rfc3339(&text(seconds, 120)), Some((seconds, 120)));
        }
        for same in ["2000-02-29T01:30:00.5+01:30", "2000-02-28t19:00:00.500000000-05:00"] {
            assert_eq!(read_rfc3339(same), Some((951_782_400, 500_000_000)), "{same}");
        }
        let wrong = [
            "",
            "2000-02-29",
            "2000-02-30T00:00:00Z",
            "2001-02-29T00:00:00Z",
            "2000-13-01T00:00:00Z",
            "2000-00-01T00:00:00Z",
            "2000-01-01T24:00:00Z",
            "2000-01-01T00:60:00Z",
            "2000-01-01T00:00:60Z",
            "2000-01-01T00:00:00",
            "2000-01-01T00:00:00.Z",
            "2000-01-01T00:00:00.1234567890Z",
            "2000-01-01T00:00:00+0100",
            "2000-01-01T00:00:00+24:00",
            "2000-1-01T00:00:00Z",
            "2000-01-01T+1:00:00Z",
            "0000-01-01T00:00:00Z",
            "2000-01-01T00:00:00Zz",
            "2000-01-0\u{e9}T00:00:00Z",
        ];
        for wrong in wrong {
            assert_eq!(read_rfc3339(wrong), None, "{wrong}");
        }
    }

    /// Counts the days one by one, with the calendar's rule spelled out.
    #[test]
    fn every_day_of_ten_thousand_years_follows_the_one_before() {
        let (mut year, mut month, mut day) = (1, 1, 1);
        for number in YEARS.start / DAY..YEARS.end / DAY {
            assert_eq!(civil(number), (year, month, day));
            let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let length = match month {
                2 => 28 + i64::from(leap),
                4 | 6 | 9 | 11 => 30,
                _ => 31,
            };
            day += 1;
            if day > length {
                (day, month) = (1, month + 1);
            }
            if month > 12 {
                (month, year) = (1, year + 1);
            }
        }
        assert_eq!((year, month, day), (10_000, 1, 1));
    }
}
