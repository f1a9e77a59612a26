//! The `unaccent` extension. Within certain Unicode blocks, a character becomes its compatibility
//! decomposition without diacritics. A table covers the characters that have no such form.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use sql_values::types::regconfig::UNACCENT_DICTIONARY;
use unicode_normalization::char::decompose_compatible;

use super::signature::*;
use super::{EvalContext, Function};

/// The inclusive ranges of code points that are decomposed.
#[rustfmt::skip]
const DECOMPOSED: &[(u32, u32)] = &[
    (0xbc, 0x1e1), (0x1e6, 0x1ed), (0x1f0, 0x1fb), (0x200, 0x233), (0x300, 0x362), (0x386, 0x386),
    (0x388, 0x3ce), (0x401, 0x401), (0x451, 0x451), (0x1e00, 0x1e99), (0x1ea0, 0x1f70),
    (0x1f72, 0x1f72), (0x1f74, 0x1f74), (0x1f76, 0x1f76), (0x1f78, 0x1f78), (0x1f7a, 0x1f7a),
    (0x1f7c, 0x1f7c), (0x1f80, 0x1fba), (0x1fbc, 0x1fbc), (0x1fc2, 0x1fc8), (0x1fca, 0x1fca),
    (0x1fcc, 0x1fcc), (0x1fd0, 0x1fd2), (0x1fd6, 0x1fda), (0x1fe0, 0x1fe2), (0x1fe4, 0x1fea),
    (0x1fec, 0x1fec), (0x1ff2, 0x1ff8), (0x1ffa, 0x1ffa), (0x1ffc, 0x1ffc), (0x2024, 0x2026),
    (0x203c, 0x203c), (0x2044, 0x2049), (0x2100, 0x2106), (0x2109, 0x210e), (0x2110, 0x211d),
    (0x2121, 0x2121), (0x2124, 0x2124), (0x2128, 0x2128), (0x212c, 0x2134), (0x2139, 0x213b),
    (0x2145, 0x2189), (0x2474, 0x24b5), (0x2a74, 0x2a76), (0x3371, 0x3377), (0x337a, 0x337a),
    (0x3380, 0x3381), (0x3383, 0x338b), (0x338e, 0x3394), (0x3399, 0x339a), (0x339c, 0x339e),
    (0x33a9, 0x33ad), (0x33b0, 0x33b1), (0x33b3, 0x33b5), (0x33b7, 0x33bb), (0x33bd, 0x33bf),
    (0x33c2, 0x33dd), (0xfb00, 0xfb06), (0xfe10, 0xfe16), (0xfe19, 0xfe30), (0xfe35, 0xfe38),
    (0xfe47, 0xfe48), (0xfe50, 0xfe6b), (0xff01, 0xff5e), (0x1f100, 0x1f129),
];

/// ASCII forms of letters and punctuation, following Unicode CLDR's Latin-ASCII transliteration.
/// Each entry lists characters, then `=` and their replacement.
const TRANSLITERATED: &str = "\
    \u{20dd}\u{20de}\u{20df}\u{20e0}\u{20e2}\u{20e3}\u{20e4}= ¡=! ʺ“”‟″〝〞=\" \
    ʹʻʼʽˈ‘’‛′=' ŉ='n ⦅｟=(( ©=(C) ℗=(P) ®=(R) ⦆｠=)) ×⁎=* ˖=+ ±=+/- ‚、︑﹑､=, „=,, \
    \u{ad}˗‐‑‒–—―−︱︲﹘=- ￫=-> 。︒｡=. ÷∕=/ 〇=0 ː=: ˂‹〈︿=< ￩=<- «≪《︽=<< ˃›〉﹀=> »≫》︾=>> \
    ¿=? Ⱥᴀ=A ㏟=A/m Ꜳ=AA Æᴁ=AE Ꜵ=AO Ꜷ=AU ꜸꜺ=AV Ꜽ=AY ƁƂɃʙᴃ=B ƇȻᴄꞒ=C ㏆=C/kg ₠=CE ₢=Cr \
    ÐĐƉƊƋᴅᴆꝹ=D ƐɆᴇ=E ƑꜰꝻ=F ₣=Fr. ƓǤɢʛꞠ=G ĦʜⱧꞪ=H ƖƗɪᵻ=I Ɉᴊ=J ƘᴋⱩꝀꝂꝄꞢ=K ĿŁȽʟᴌⱠⱢꝆꝈ=L \
    ₤=L. Ỻ=LL ᴍⱮ=M ŊƝɴꞐꞤ=N ØᴏꝊꝌ=O Œɶ=OE Ƣ=OI Ꝏ=OO Ƥᴘ℘ⱣꝐꝒꝔ=P ₧=Pts ꝖꝘ=Q ɌʀⱤꝶꞦ=R ₹=Rs \
    ℞=Rx ⱾꜱꞨ=S ẞ=SS ŦƬƮȾᴛꞆ=T ÞꝤꝦ=TH ₺=TL Ʉᴜᵾ=U ƲᴠỼꝞ=V ㏞=V/m Ꝡ=VY ᴡⱲ=W ƳɎʏỾ=Y ƵȤᴢⱫⱿ=Z \
    ⁅〔〘〚︹﹝=[ ∖=\\ ⁆〕〙〛︺﹞=] ˄ˆ=^ ˋ=` ᶏẚⱥ=a ꜳ=aa æ=ae ꜵ=ao ꜷ=au ꜹꜻ=av ꜽ=ay ƀƃɓᵬᶀ=b \
    ƈȼɕꞓ=c ðđƌȡɖɗᵭᶁᶑꝱꝺ=d ȸ=db ʣʥ=dz ɇɛᶒᶓⱸ=e ƒᵮᶂꝼ=f ǥɠɡᶃꞡ=g ħɦɧⱨ=h ƕ=hv ıɨᶖ=i ȷɉɟʝ=j \
    ƙᶄⱪꝁꝃꝅꞣ=k ŀłƚȴɫɬɭᶅⱡꝇꝉꝲ=l ỻ=ll ʪ=ls ʫ=lz ɱᵯᶆꝳ=m ㎧=m/s ŋƞȵɲɳᵰᶇꝴꞑꞥ=n øⱺꝋꝍ=o œ=oe \
    ƣ=oi ꝏ=oo ƥᵱᵽᶈꝑꝓꝕ=p ㏗=pH ĸʠꝗꝙ=q ȹ=qp ɍɼɽɾᵲᵳᶉꝵꞧ=r ㎮=rad/s ȿʂᵴᶊẜẝꞩ=s ß=ss \
    ŧƫƭȶʈᵵⱦꝷꞇ=t þᵺꝥꝧ=th ʦ=ts ʉᶙ=u ᵫ=ue ʋᶌỽⱱⱴꝟ=v ꝡ=vy ⱳ=w ᶍℌ=x ƴɏỿ=y ƶȥɀʐʑᵶᶎⱬ=z ∣=| \
    ‖∥=|| ˜=~";

static REPLACEMENTS: LazyLock<BTreeMap<char, String>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    for c in DECOMPOSED.iter().flat_map(|(first, last)| *first..=*last).filter_map(char::from_u32) {
        let mut plain = String::new();
        decompose_compatible(c, |part| match part {
            '\u{300}'..='\u{36f}' => {}
            '\u{2044}' => plain.push('/'),
            part => plain.push(part),
        });
        all.insert(c, plain);
    }
    for (characters, plain) in TRANSLITERATED.split(' ').filter_map(|entry| entry.split_once('=')) {
        all.extend(characters.chars().map(|c| (c, plain.to_owned())));
    }
    all
});

/// Removes the diacritics from a text.
pub(super) fn without_accents(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        match if c.is_ascii() { None } else { REPLACEMENTS.get(&c) } {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(c),
        }
    }
    plain
}

fn unaccent(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if args.len() > 1 && oid(args, 0)? != UNACCENT_DICTIONARY {
        return Err(SqlError::unsupported("unaccent with another dictionary"));
    }
    let text = text(args, args.len() - 1)?;
    ctx.reserve(2 * text.len())?;
    Ok(Datum::text(without_accents(text)))
}

/// Functions to register, listed by oid. They are immutable because the rules are compiled in.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(14_310, "unaccent", &[TEXT], TEXT, unaccent),
    scalar(14_311, "unaccent", &[REGDICTIONARY, TEXT], TEXT, unaccent),
];
