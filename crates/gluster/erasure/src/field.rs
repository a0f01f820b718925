//! Arithmetic in GF(2⁸) with the polynomial x⁸ + x⁴ + x³ + x² + 1, for building matrices.

/// The powers of the generator x, twice over so that a sum of two logarithms needs no reduction.
const POWERS: [u8; 510] = {
    let mut table: [u8; 510] = [0; 510];
    let mut exponent: usize = 0;
    let mut power: u8 = 1;
    while exponent < table.len() {
        table[exponent] = power;
        power = (power << 1) ^ if power & 0x80 == 0 { 0 } else { 0x1d };
        exponent += 1;
    }
    table
};

/// The inverse of [`POWERS`]. Zero has no logarithm.
const LOGARITHMS: [u8; 256] = {
    let mut table: [u8; 256] = [0; 256];
    let mut exponent: usize = 0;
    while exponent < 255 {
        table[POWERS[exponent] as usize] = exponent as u8;
        exponent += 1;
    }
    table
};

const fn logarithm(element: u8) -> usize {
    LOGARITHMS[element as usize] as usize
}

pub const fn multiply(a: u8, b: u8) -> u8 {
    if a == 0 || b == 0 { 0 } else { POWERS[logarithm(a) + logarithm(b)] }
}

/// Inverts a square matrix by Gauss-Jordan elimination. Returns `None` if it is singular.
pub fn invert(mut rows: Vec<Vec<u8>>) -> Option<Vec<Vec<u8>>> {
    let size = rows.len();
    for (index, row) in rows.iter_mut().enumerate() {
        row.extend((0..size).map(|column| u8::from(column == index)));
    }
    for column in 0..size {
        let found = (column..size).find(|row| rows[*row][column] != 0)?;
        rows.swap(column, found);
        let scale = POWERS[255 - logarithm(rows[column][column])];
        let pivot: Vec<u8> = rows[column].iter().map(|element| multiply(*element, scale)).collect();
        for row in &mut rows {
            let factor = row[column];
            row.iter_mut().zip(&pivot).for_each(|(element, pivot)| *element ^= multiply(factor, *pivot));
        }
        rows[column] = pivot;
    }
    Some(rows.into_iter().map(|row| row[size..].to_vec()).collect())
}
