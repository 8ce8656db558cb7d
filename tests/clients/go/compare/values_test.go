package compare

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/tikv/client-go/v2/util/codec"
)

// kind has the names that TiDB's signatures use.
type kind string

const (
	kInt, kReal, kDecimal, kString   kind = "Int", "Real", "Decimal", "String"
	kTime, kDuration, kJSON, kOpaque kind = "Time", "Duration", "Json", "Set"
	kEnum                            kind = "Enum"
)

var kinds = []kind{kInt, kReal, kDecimal, kString, kTime, kDuration, kJSON}

// MySQL's type codes, and TiDB's flags and collations.
const (
	tTiny, tLong, tFloat, tDouble, tTimestamp, tBigint, tDate, tTime = 1, 3, 4, 5, 7, 8, 10, 11
	tDatetime, tYear, tVarchar, tBit, tJSON, tDecimal, tEnum, tSet   = 12, 13, 15, 16, 245, 246, 247, 248
	tChar                                                            = 254
	fUnsigned, fParseToJSON, fBoolean                                = 1 << 5, 1 << 18, 1 << 19
	cBinary, cBin, cGeneral, c0900, cOld                             = -63, -46, -45, -255, 46
)

var members = []string{"N", "y", "12", "2024-02-29", "É"}

type sqlType struct {
	kind                                  kind
	code, flags, length, scale, collation int64
}

func plain(k kind, code int64) sqlType { return sqlType{k, code, 0, -1, -1, cBinary} }

func (t sqlType) unsigned() bool { return t.flags&fUnsigned != 0 }

func (t sqlType) withMembers(m msg) msg {
	for _, member := range members {
		if t.code == tEnum || t.code == tSet {
			m = m.bytes(7, []byte(member))
		}
	}
	return m
}

func (t sqlType) message() msg {
	charset := map[bool]string{true: "binary", false: "utf8mb4"}[t.collation == cBinary]
	m := msg{}.int(1, t.code).int(2, t.flags).int(3, t.length).int(4, t.scale).int(5, t.collation)
	return t.withMembers(m.bytes(6, []byte(charset)))
}

type random struct{ *rand.Rand }

func pick[T any](r random, choices ...T) T { return choices[r.IntN(len(choices))] }
func (r random) oneIn(n int) bool          { return r.IntN(n) == 0 }
func (r random) collation() int64          { return pick[int64](r, cBinary, cBin, cGeneral, c0900, cOld) }

func (r random) sqlType(k kind) sqlType {
	t := plain(k, 0)
	switch k {
	case kInt:
		t.code, t.flags = pick[int64](r, tTiny, tLong, tBigint, tBigint), pick[int64](r, 0, 0, fUnsigned)
	case kReal:
		t.code = pick[int64](r, tFloat, tDouble, tDouble)
	case kDecimal:
		size := pick(r, [2]int64{5, 2}, [2]int64{10, 0}, [2]int64{12, 4}, [2]int64{18, 9}, [2]int64{30, 10}, [2]int64{4, 4}, [2]int64{65, 30})
		t.code, t.length, t.scale = tDecimal, size[0], size[1]
	case kString:
		t.code, t.collation = tVarchar, r.collation()
	case kTime:
		t.code, t.scale = pick[int64](r, tDate, tDatetime, tDatetime, tTimestamp), pick[int64](r, 0, 3, 6)
		if t.code == tDate {
			t.scale = 0
		}
	case kDuration:
		t.code, t.scale = tTime, pick[int64](r, 0, 2, 6)
	case kJSON:
		t.code = tJSON
	}
	return t
}

// value has the bits of an integer, a time or a duration, or else its encoded payload.
type value struct {
	isNull  bool
	bits    int64
	payload []byte
	text    string
}

var texts = strings.Split(`|a|A|a |á|ab|Ab|abc|b| b|ß|ss|s|É|e|中文|😀|😁|a%c|a_|\|N|Y|0|1|-1|12|+7|1.5|-0.5|2.5|.5e1|1e3|1e400|12abc| 42 |`+
	`9223372036854775808|-9223372036854775809|18446744073709551616|123456789.987654321|`+
	`2024-02-29|2023-02-29|99-12-31 23:59:59.999999|2024-03-31 02:30:00|20240229|240229123456|2024-00-10|0000-00-00|2024/1/2 3:4|`+
	`2024-06-01T12:00:00Z|2024-06-01 12:00:00.5+05:30|12:34:56.789|-838:59:59|839:00:00|2 03:04|1234|10:61|`+
	`null|true|"a"|[1, 2.5]|{"b": [null], "a": 1}`, "|")

func (r random) value(t sqlType) value {
	if r.oneIn(8) {
		return value{isNull: true, text: "NULL"}
	}
	var v value
	switch t.kind {
	case kInt, kEnum, kOpaque:
		v.bits = r.integer(t)
	case kReal:
		number := pick(r, 0, 1, -1, 0.5, -2.5, 3.5, 0.1, r.NormFloat64()*100, r.NormFloat64()*1e6, 20240229.5, 123456.75,
			pick(r, 1e-7, 1<<63, -(1<<63), 1<<64, 1e30, 3e38, math.SmallestNonzeroFloat64, math.MaxFloat64, -math.MaxFloat64))
		if t.code == tFloat {
			number = float64(float32(max(-math.MaxFloat32, min(number, math.MaxFloat32))))
		}
		bits := math.Float64bits(number)
		return value{payload: binary.BigEndian.AppendUint64(nil, bits^(1<<63|-(bits>>63))), text: fmt.Sprint(number)}
	case kDecimal:
		return r.decimal(int(t.length), int(t.scale))
	case kString:
		text := pick(r, texts...)
		if t.code == tChar {
			text = strings.TrimRight(text, " ")
		}
		return value{payload: []byte(text), text: strconv.Quote(text)}
	case kTime:
		v.bits = r.time(t)
	case kDuration:
		seconds := pick(r, 0, 1, 59, 3599, 86399, 838*3600+3598, r.Int64N(838*3600))
		v.bits = pick[int64](r, 1, 1, -1) * (seconds*1e9 + r.micros(t.scale)*1000)
	case kJSON:
		v.payload = r.json(2)
		return value{payload: v.payload, text: "json:" + hexOf(v.payload)}
	}
	v.text = fmt.Sprint(v.bits)
	return v
}

func (r random) integer(t sqlType) int64 {
	size := map[int64]int{tTiny: 8, tLong: 32, tBigint: 64}[t.code]
	switch t.code {
	case tYear:
		return pick[int64](r, 0, 1901, 2024, 2155)
	case tBit:
		// TiKV takes strings for equal from the first byte that is not UTF-8.
		return r.Int64N(1<<t.length) &^ 0x80
	case tEnum, tSet:
		return r.Int64N(int64(len(members)) + 1)
	}
	number := pick[int64](r, 0, 1, 2, 3, 7, 60, 100, r.Int64N(1000), r.Int64N(1000), 20240229, 235959, 991231235959)
	if !t.unsigned() && r.oneIn(3) {
		number = -number
	}
	if r.oneIn(25) {
		number = pick[int64](r, -1, 1<<(size-1), 1<<(size-1)-1, 0x123456789abcdef)
	}
	if t.unsigned() {
		return int64(uint64(number) << (64 - size) >> (64 - size))
	}
	return number << (64 - size) >> (64 - size)
}

func (r random) micros(precision int64) int64 {
	step := int64(math.Pow10(int(6 - precision)))
	return pick(r, 0, 500000, 999999, r.Int64N(1e6)) / step * step
}

func (r random) time(t sqlType) int64 {
	// The first three are in hours in which Berlin's or New York's clocks change. None is in an hour
	// that comes for the second time, which TiKV would move to the first.
	choices := [][6]int64{{2024, 10, 27, 0, 30, 0}, {2024, 3, 31, 1, 30, 0}, {2024, 11, 3, 5, 0, 0}, {1970, 1, 2, 0, 0, 1},
		{1999, 12, 31, 23, 59, 59}, {2024, 2, 29, 12, 0, 0}, {2038, 1, 18, 3, 14, 7}, {},
		{1971 + r.Int64N(60), 1 + r.Int64N(12), 1 + r.Int64N(28), 7 + r.Int64N(17), r.Int64N(60), r.Int64N(60)}}
	if t.code != tTimestamp {
		choices = append(choices, [6]int64{1000, 1, 1}, [6]int64{9999, 12, 31, 23, 59, 58}, [6]int64{2024, 0, 0})
	}
	p := pick(r, choices...)
	date := (p[0]*13+p[1])<<46 | p[2]<<41
	if t.code == tDate || date == 0 {
		return date
	}
	return date | p[3]<<36 | p[4]<<30 | p[5]<<24 | r.micros(t.scale)
}

var groupBytes = []int{0, 1, 1, 2, 2, 3, 3, 4, 4, 4}

// groups returns the number of digits in each part of a stored decimal.
func groups(precision, scale int) []int {
	whole := precision - scale
	return slices.Concat([]int{whole % 9}, slices.Repeat([]int{9}, whole/9+scale/9), []int{scale % 9})
}

func (r random) decimal(precision, scale int) value {
	digits := []byte(strings.Repeat("0", precision))
	whole := precision - scale
	from, to := max(0, whole-pick(r, 0, 1, 1, 3, 8)), min(precision, whole+pick(r, 0, 1, 2, scale))
	for i := from; i < to; i++ {
		digits[i] = pick(r, '0', '5', '9', byte('0'+r.IntN(10)))
	}
	if whole >= 14 && r.oneIn(8) {
		// TiKV rounds the microseconds of a time wrongly if more digits follow and the first is 0.
		copy(digits[whole-14:], "202402292359595")
	} else if r.oneIn(25) {
		digits = []byte(strings.Repeat("9", precision))
	}
	v := value{payload: []byte{byte(precision), byte(scale)}, text: string(digits[:whole]) + "." + string(digits[whole:])}
	var mask uint32
	if r.oneIn(3) && strings.Trim(string(digits), "0") != "" {
		mask, v.text = math.MaxUint32, "-"+v.text
	}
	for _, size := range groups(precision, scale) {
		word, _ := strconv.Atoi(string(digits[:size]))
		v.payload = append(v.payload, binary.BigEndian.AppendUint32(nil, uint32(word)^mask)[4-groupBytes[size]:]...)
		digits = digits[size:]
	}
	v.payload[2] ^= 0x80
	return v
}

// json returns a value in the binary form, with its type.
func (r random) json(depth int) []byte {
	little := binary.LittleEndian
	switch choice := r.IntN(5 + 2*min(depth, 2)); choice {
	case 0:
		return []byte{4, byte(r.IntN(3))}
	case 1:
		return little.AppendUint64([]byte{9}, uint64(pick[int64](r, 0, 1, -1, 12, math.MinInt64)))
	case 2:
		return little.AppendUint64([]byte{10}, pick[uint64](r, 7, 1<<63))
	case 3:
		// None equals an integer here: TiKV's two kinds of aggregation disagree on whether such numbers form one group.
		return little.AppendUint64([]byte{11}, math.Float64bits(pick(r, 3, 2.5, -0.1, 1e20)))
	case 4:
		text := pick(r, texts...)
		// TiKV removes a second level of escapes from a JSON string that it casts to a time.
		text = strings.ReplaceAll(text, `\`, "\n")
		return append([]byte{12, byte(len(text))}, text...)
	default:
		count, isObject := r.IntN(4), choice%2 == 0
		if !isObject {
			// A range in a path crashes TiKV if the array is empty.
			count = max(count, 1)
		}
		var keyEntries, valueEntries, data []byte
		offset := func() uint32 { return uint32(8 + map[bool]int{true: 11, false: 5}[isObject]*count + len(data)) }
		for _, key := range []string{"a", "b", "c d"}[:count] {
			if isObject {
				keyEntries = little.AppendUint16(little.AppendUint32(keyEntries, offset()), uint16(len(key)))
				data = append(data, key...)
			}
		}
		for range count {
			if item := r.json(depth - 1); item[0] == 4 {
				valueEntries = append(valueEntries, 4, item[1], 0, 0, 0)
			} else {
				valueEntries = little.AppendUint32(append(valueEntries, item[0]), offset())
				data = append(data, item[1:]...)
			}
		}
		header := little.AppendUint32(little.AppendUint32([]byte{map[bool]byte{true: 1, false: 3}[isObject]}, uint32(count)), offset())
		return slices.Concat(header, keyEntries, valueEntries, data)
	}
}

func (t sqlType) storedUnsigned() bool {
	return t.code != tYear && (t.unsigned() || t.kind == kTime || t.kind == kEnum || t.kind == kOpaque)
}

// datum encodes v for a key, or else for a row in format 1.
func (t sqlType) datum(v value, forKey bool) []byte {
	switch {
	case v.isNull:
		return []byte{0}
	case t.kind == kReal, t.kind == kDecimal, t.kind == kJSON:
		return append([]byte{map[kind]byte{kReal: 5, kDecimal: 6, kJSON: 10}[t.kind]}, v.payload...)
	case t.kind == kString && forKey:
		return codec.EncodeBytes([]byte{1}, v.payload)
	case t.kind == kString:
		return append(binary.AppendVarint([]byte{2}, int64(len(v.payload))), v.payload...)
	case t.storedUnsigned() && forKey:
		return codec.EncodeUint([]byte{4}, uint64(v.bits))
	case t.storedUnsigned():
		return binary.AppendUvarint([]byte{9}, uint64(v.bits))
	case forKey:
		return codec.EncodeInt([]byte{map[bool]byte{true: 7, false: 3}[t.kind == kDuration]}, v.bits)
	}
	return binary.AppendVarint([]byte{8}, v.bits)
}

// bare encodes v for a row in format 2.
func (t sqlType) bare(v value) []byte {
	if v.payload != nil || t.kind == kString {
		return v.payload
	}
	for _, size := range []int{1, 2, 4} {
		spare := 64 - 8*size
		if t.storedUnsigned() && uint64(v.bits)>>(8*size) == 0 || !t.storedUnsigned() && v.bits<<spare>>spare == v.bits {
			return binary.LittleEndian.AppendUint64(nil, uint64(v.bits))[:size]
		}
	}
	return binary.LittleEndian.AppendUint64(nil, uint64(v.bits))
}
