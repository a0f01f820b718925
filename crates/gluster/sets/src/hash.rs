//! DHT's hash of file names (`gf_dm_hashfn`): the Davies-Meyer construction on the TEA block cipher.

use gluster_format::volfile::Volume;
use regex::bytes::{Regex, RegexBuilder};

const DELTA: u32 = 0x9e37_79b9;
const ROUNDS_BETWEEN: u32 = 6;
const ROUNDS_LAST: u32 = 10;

/// Hashes file names (`dht_hash_compute`). If a name matches `extra-hash-regex` or `rsync-hash-regex`, only
/// the first group is hashed, so a temporary file lands on the subvolume of its final name.
#[derive(Debug, Default)]
pub struct NameHash {
    patterns: Vec<Regex>,
    /// `rsync-hash-regex` is set, and replaces the built-in rule that recognizes rsync's temporary file
    /// names.
    replaces_default: bool,
}

impl NameHash {
    /// Compiles the patterns in the options of `cluster/distribute`. Fails with the name of an option whose pattern is
    /// invalid or uses back-references.
    pub fn new(options: &Volume) -> Result<Self, &'static str> {
        const RSYNC: &str = "rsync-hash-regex";
        let compile = |key| {
            let pattern = options.get(key).filter(|pattern| *pattern != "none")?;
            let compiled = RegexBuilder::new(pattern).unicode(false).dot_matches_new_line(true).build();
            Some(compiled.map_err(|_| key))
        };
        let patterns =
            ["extra-hash-regex", RSYNC].into_iter().filter_map(compile).collect::<Result<_, _>>()?;
        Ok(Self { patterns, replaces_default: options.get(RSYNC).is_some() })
    }

    pub fn of(&self, name: &[u8]) -> u32 {
        let group = self.patterns.iter().find_map(|pattern| Some(pattern.captures(name)?.get(1)?.as_bytes()));
        let hashed = if self.replaces_default { group } else { group.or_else(|| final_name(name)) };
        of(hashed.unwrap_or(name))
    }
}

/// Strips the decoration from an rsync temporary name, like the default `rsync-hash-regex`:
/// `^\.(.+)\.[^.]+$`.
fn final_name(name: &[u8]) -> Option<&[u8]> {
    let rest = name.strip_prefix(b".")?;
    let end = rest.iter().rposition(|&byte| byte == b'.')?;
    (end > 0 && end + 1 < rest.len()).then(|| &rest[..end])
}

pub fn of(text: &[u8]) -> u32 {
    let mut state = (0x9464_a485, 0x542e_1a94);
    let length = text.len() as u32;
    let half = length | length << 8;
    let padding = half | half << 16;
    let (blocks, rest) = text.as_chunks::<16>();
    for block in blocks {
        let words = std::array::from_fn(|at| word(&block[4 * at..4 * at + 4]));
        mix(ROUNDS_BETWEEN, &words, &mut state);
    }
    let (whole, tail) = rest.as_chunks::<4>();
    let mut words = [padding; 4];
    for (to, bytes) in words.iter_mut().zip(whole) {
        *to = word(bytes);
    }
    if let Some(last) = words.get_mut(whole.len()) {
        // Sign-extend each byte, because upstream's `char` is signed.
        *last = tail.iter().fold(*last, |word, &byte| word << 8 | i32::from(byte as i8) as u32);
    }
    mix(ROUNDS_LAST, &words, &mut state);
    state.0 ^ state.1
}

fn word(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes.try_into().expect("four bytes"))
}

fn mix(rounds: u32, key: &[u32; 4], state: &mut (u32, u32)) {
    let mut a = state.0;
    let mut b = state.1;
    let mut sum = 0_u32;
    for _ in 0..rounds {
        sum = sum.wrapping_add(DELTA);
        let stir = |other: u32, one: u32, two: u32| {
            (other << 4).wrapping_add(one) ^ other.wrapping_add(sum) ^ (other >> 5).wrapping_add(two)
        };
        a = a.wrapping_add(stir(b, key[0], key[1]));
        b = b.wrapping_add(stir(a, key[2], key[3]));
    }
    *state = (state.0.wrapping_add(a), state.1.wrapping_add(b));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_name(name: &[u8]) -> u32 {
        NameHash::default().of(name)
    }

    #[test]
    fn expressions_select_the_part_that_is_hashed() {
        let options = Volume::default().option("extra-hash-regex", "^(.*)_tmp$");
        let hash = NameHash::new(&options).unwrap();
        assert_eq!([hash.of(b"a_tmp"), hash.of(b".a.x")], [of(b"a"); 2]);
        let hash = NameHash::new(&options.option("rsync-hash-regex", "none")).unwrap();
        assert_eq!(hash.of(b".a.x"), of(b".a.x"));
    }

    /// The expected placement is that of GlusterFS 10.3 on two subvolumes, split at hash 0x7fffffff.
    #[test]
    fn names_hash_as_upstream_does() {
        for name in ["g10", "g12", "g3", "g5", "g6", "g7", "g9", "hard", "plain"] {
            assert!(of_name(name.as_bytes()) < 0x7fff_ffff, "{name}");
        }
        for name in ["g1", "g11", "g2", "g4", "g8", "pipe", "sym"] {
            assert!(of_name(name.as_bytes()) >= 0x7fff_ffff, "{name}");
        }
    }

    #[test]
    fn rsync_temporary_names_hash_like_their_final_names() {
        assert_eq!(final_name(b".index.php.Xa4z9Q"), Some(&b"index.php"[..]));
        for name in ["index.php", ".htaccess", "..", ".a.", ".."] {
            assert_eq!(final_name(name.as_bytes()), None, "{name}");
        }
    }
}
