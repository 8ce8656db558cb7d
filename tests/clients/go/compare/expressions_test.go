package compare

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/tikv/client-go/v2/util/codec"
)

type expr struct {
	sqlType
	encoded msg
	text    string
}

// signatures has the number of each function. If one were wrong, TiKV would run another function.
var signatures = sync.OnceValue(func() map[string]int64 {
	list, err := os.ReadFile(os.Getenv("TROUPE_SIGNATURES"))
	if err != nil {
		panic(err)
	}
	numbers := map[string]int64{}
	for _, entry := range strings.Fields(string(list)) {
		number, name, _ := strings.Cut(entry, "=")
		numbers[name], _ = strconv.ParseInt(number, 10, 64)
	}
	return numbers
})

func node(of int64, t sqlType, name string, children ...expr) expr {
	e := expr{t, msg{}.int(1, of).bytes(5, t.message()), ""}
	var texts []string
	for _, child := range children {
		e.encoded, texts = e.encoded.bytes(3, child.encoded), append(texts, child.text)
	}
	e.text = name + "(" + strings.Join(texts, ", ") + ")"
	return e
}

func call(t sqlType, name kind, arguments ...expr) expr {
	if signatures()[string(name)] == 0 {
		panic("there is no function " + name)
	}
	e := node(10000, t, string(name), arguments...)
	e.encoded = e.encoded.int(4, signatures()[string(name)])
	return e
}

func constant(t sqlType, v value) expr {
	of, encoded := map[kind]int64{kReal: 4, kString: 5, kDecimal: 102, kJSON: 108}[t.kind], v.payload
	switch {
	case v.isNull:
		of = 0
	case t.kind == kTime, t.unsigned():
		of, encoded = map[kind]int64{kInt: 2, kTime: 107}[t.kind], codec.EncodeUint(nil, uint64(v.bits))
	case of == 0:
		of, encoded = map[kind]int64{kInt: 1, kDuration: 103}[t.kind], codec.EncodeInt(nil, v.bits)
	}
	return expr{t, node(of, t, "").encoded.bytes(2, encoded), v.text}
}

func number(n int64) expr { return constant(bigint, value{bits: n, text: fmt.Sprint(n)}) }
func text(s string) expr {
	return constant(sqlType{kString, tVarchar, 0, -1, -1, cBin}, value{payload: []byte(s), text: strconv.Quote(s)})
}

var (
	bigint  = plain(kInt, tBigint)
	boolean = sqlType{kInt, tBigint, fBoolean, 1, 0, cBinary}
	// For results whose digits the generator does not track.
	anyDecimal = plain(kDecimal, tDecimal)
)

// scope generates expressions on rows of its types.
type scope struct {
	random
	types []sqlType
}

func (s scope) column(position int) expr {
	t := s.types[position]
	return expr{t, node(201, t, "").encoded.bytes(2, codec.EncodeInt(nil, int64(position))), fmt.Sprintf("#%d", position)}
}

func (s scope) constant(k kind) expr {
	t := s.sqlType(k)
	if k == kReal {
		t.code = tDouble
	} else if k == kTime && t.code == tTimestamp {
		t.code = tDatetime
	}
	return constant(t, s.value(t))
}

func (s scope) leaf(k kind) expr {
	for _, position := range s.Perm(len(s.types)) {
		if s.types[position].kind == k && !s.oneIn(4) {
			return s.column(position)
		}
	}
	return s.constant(k)
}

func (s scope) several(k kind, count, depth int) (all []expr) {
	for range count {
		all = append(all, s.expr(k, depth))
	}
	return all
}

// any returns an expression of any kind but a set.
func (s scope) any(depth int) expr {
	if position := s.IntN(len(s.types)); s.oneIn(4) && s.types[position].kind != kOpaque {
		return s.column(position)
	}
	return s.expr(pick(s.random, kinds...), depth)
}

func (s scope) expr(k kind, depth int) expr {
	if depth <= 0 || s.oneIn(5) {
		return s.leaf(k)
	}
	switch choice := s.IntN(10); {
	case choice < 3:
		return s.cast(s.any(depth-1), k)
	case choice < 5:
		return s.control(k, depth-1)
	case k == kInt && choice < 8:
		return s.condition(depth)
	case k == kInt && s.oneIn(12):
		return call(bigint, "CRC32", s.expr(kString, depth-1))
	case k == kInt, k == kReal, k == kDecimal:
		return s.arithmetic(k, depth-1)
	case k == kJSON:
		paths := []string{"$", "$.a", `$."c d"`, "$[0]", "$[last]", "$[1 to 2]", "$.*", "$[*]", "$**.a", "$.b[0].a", "$[last-1]"}
		arguments := []expr{s.expr(kJSON, depth-1), text(pick(s.random, paths...)), text(pick(s.random, paths...))}
		return call(plain(kJSON, tJSON), "JsonExtractSig", arguments[:2+s.IntN(2)]...)
	case k == kString && s.oneIn(3):
		return call(s.sqlType(k), "ConcatWS", s.several(k, 2+s.IntN(3), depth-1)...)
	case k == kString && s.oneIn(4):
		return call(s.sqlType(k), "MD5", s.expr(k, depth-1))
	case k == kString && s.oneIn(2):
		return call(s.sqlType(k), "JsonTypeSig", s.expr(kJSON, depth-1))
	case k == kString:
		return call(s.sqlType(k), "JsonUnquoteSig", call(s.sqlType(k), "CastJsonAsString", s.expr(kJSON, depth-1)))
	}
	return s.cast(s.any(depth-1), k)
}

// result returns a type that TiDB could give to a function's result.
func (s scope) result(k kind) sqlType {
	t := s.sqlType(k)
	if code := map[kind]int64{kInt: tBigint, kReal: tDouble}[k]; code != 0 {
		t.code = code
	} else if t.code == tTimestamp {
		t.code = tDatetime
	}
	return t
}

func (s scope) cast(from expr, to kind) expr {
	t := s.result(to)
	switch {
	case to == kString && s.oneIn(3) && (t.collation != cBinary || from.kind != kString && from.kind != kEnum):
		t.code, t.length = pick[int64](s.random, tChar, tVarchar), pick[int64](s.random, 0, 2, 8)
	case to == kJSON && from.kind == kString && s.oneIn(6):
		t.flags = fParseToJSON
	case to == kReal && s.oneIn(6):
		t.flags, t.length, t.scale = pick[int64](s.random, 0, fUnsigned), 8, 2
	case to == kDecimal && s.oneIn(6):
		t.flags = fUnsigned
	}
	if from.kind == kJSON && (to == kTime || to == kDuration) && strings.Contains(from.text, "CastStringAsJson") {
		// The string may hold a backslash, which TiKV would take for an escape.
		from = s.leaf(kJSON)
	}
	if from.kind == kReal && to == kJSON {
		// TiKV takes JSON numbers for equal if they differ by less than 2.2e-16, so keep them away from 0.
		double := plain(kReal, tDouble)
		from = call(double, "PlusReal", from, call(double, "CastStringAsReal", text("4.25")))
	}
	if from.kind == kDecimal && (to == kTime || to == kDuration) && strings.Contains(from.text, "(") {
		// A computed number is rarely a valid time. If its fraction rounds up, TiKV carries its invalid parts too.
		from = call(sqlType{kDecimal, tDecimal, 0, 30, 0, cBinary}, "CastDecimalAsDecimal", from)
	}
	if from.code == tBit && to == kString {
		t.length = 2
	}
	name := kind(strings.Replace(string(from.kind), "Enum", "String", 1))
	e := call(t, "Cast"+name+"As"+to, from)
	e.encoded = e.encoded.bytes(2, msg{}.flag(1, s.oneIn(8)))
	e.text += fmt.Sprint(t)
	return e
}

func (s scope) control(k kind, depth int) expr {
	t, values := s.result(k), s.several(k, 3, depth)
	if k == kDecimal {
		t = anyDecimal
	}
	switch s.IntN(4) {
	case 0:
		return call(t, "If"+k, s.condition(depth), values[0], values[1])
	case 1:
		return call(t, "IfNull"+k, values[:2]...)
	case 2:
		return call(t, "Coalesce"+k, values...)
	}
	cases := []expr{s.condition(depth), values[0], s.condition(depth), values[1], values[2]}
	return call(t, "CaseWhen"+k, cases[:4+s.IntN(2)]...)
}

func (s scope) condition(depth int) expr {
	k, t := pick(s.random, kinds...), boolean
	if k == kString {
		t.collation = s.collation()
	}
	numeric := pick(s.random, kInt, kReal, kDecimal)
	switch s.IntN(10) {
	case 0:
		if depth > 0 {
			return call(t, pick[kind](s.random, "LogicalAnd", "LogicalOr", "LogicalXor"), s.condition(depth-1), s.condition(depth-1))
		}
	case 1:
		return call(t, pick(s.random, "UnaryNot"+numeric, numeric+"IsTrue", numeric+"IsFalse", numeric+"IsTrueWithNull", numeric+"IsFalseWithNull"), s.expr(numeric, depth-1))
	case 2:
		return call(t, k+"IsNull", s.expr(k, depth-1))
	case 3:
		list := append(s.several(k, 1, depth-1), s.constant(k), s.constant(k), s.constant(k), s.leaf(k))
		for i, item := range list[1:] {
			// Of a signed and an unsigned constant with the same bits, TiKV forgets the first.
			if first := slices.IndexFunc(list, func(e expr) bool { return e.text == item.text }); k == kInt {
				list[i+1] = list[first]
			}
		}
		return call(t, "In"+k, list[:3+s.IntN(3)]...)
	case 4:
		t.collation = s.collation()
		pattern := text(pick(s.random, "%", "a%", "%b%", "_", "__", "a_", "_b%", `a\%c`, `%\_`, `\`, "%2%9%", "S", "%e", "ss", "中_", "A ", ""))
		target := s.expr(kString, depth-1)
		if (target.collation == cBinary) != (t.collation == cBinary) {
			t.collation = target.collation
		}
		return call(t, "LikeSig", target, pattern, number('\\'))
	}
	return call(t, pick[kind](s.random, "LT", "LE", "GT", "GE", "EQ", "NE", "NullEQ")+k, s.several(k, 2, depth-1)...)
}

// factor returns a decimal that leaves room for a product or a quotient. With more than 81 digits,
// or 30 after the point, MySQL's algorithms drop digits of their inputs, and Troupe those of the result.
func (s scope) factor(depth int) expr {
	e := s.expr(kDecimal, depth)
	if e.length < 0 || e.length >= 30 {
		return call(sqlType{kDecimal, tDecimal, 0, 24, 6, cBinary}, "CastDecimalAsDecimal", e)
	}
	return e
}

func (s scope) arithmetic(k kind, depth int) expr {
	t := map[kind]sqlType{kInt: bigint, kReal: plain(kReal, tDouble), kDecimal: anyDecimal}[k]
	name := pick[kind](s.random, "Plus", "Minus", "Multiply", "Divide", "Mod", "UnaryMinus", "Bit")
	a, b := s.expr(k, depth), s.expr(k, depth)
	if k == kInt && (a.unsigned() || b.unsigned() && name != "Mod") {
		t.flags = fUnsigned
	}
	switch {
	case name == "UnaryMinus":
		t.flags = 0
		return call(t, name+k, a)
	case name == "Bit" && k == kInt:
		t.flags = fUnsigned
		if s.oneIn(6) {
			return call(t, "BitNegSig", a)
		}
		return call(t, pick[kind](s.random, "BitAndSig", "BitOrSig", "BitXorSig", "LeftShift", "RightShift"), a, b)
	case name == "Bit":
		name = "Plus"
	case name == "Divide" && k == kInt && s.oneIn(2):
		return call(t, "IntDivideInt", a, b)
	case name == "Divide" && k == kInt:
		a, b = s.factor(depth), s.factor(depth)
		t.flags = (a.flags | b.flags) & fUnsigned
		return call(t, "IntDivideDecimal", a, b)
	case name == "Mod" && k == kInt:
		// The smallest integer modulo -1 crashes TiKV.
		b = call(b.sqlType, "IfInt", call(boolean, "EQInt", b, number(-1)), number(0), b)
	case name == "Multiply" && k == kInt && t.unsigned() && s.oneIn(2):
		return call(t, "MultiplyIntUnsigned", a, b)
	case k == kDecimal && name != "Plus" && name != "Minus":
		a, b = s.factor(depth), s.factor(depth)
	}
	return call(t, name+k, a, b)
}

// aggregate also returns the types of its results.
func (s scope) aggregate() (expr, []sqlType) {
	argument, counter := s.any(1), sqlType{kInt, tBigint, fUnsigned, -1, -1, cBinary}
	t, name := argument.sqlType, pick(s.random, "Count", "Sum", "Avg", "Min", "Max", "First", "BitAnd", "BitOr", "BitXor", "SumInt")
	switch name {
	case "Count":
		t = bigint
	case "Sum", "Avg":
		t = plain(kReal, tDouble)
		if argument.kind == kDecimal || argument.kind == kInt && argument.code != tBit {
			t = anyDecimal
		}
	case "BitAnd", "BitOr", "BitXor":
		t = counter
	case "SumInt":
		argument = s.cast(s.expr(kInt, 1), kInt)
		t = sqlType{kInt, tBigint, argument.flags & fUnsigned, -1, -1, cBinary}
	}
	of := map[string]int64{"Count": 3001, "Sum": 3002, "Avg": 3003, "Min": 3004, "Max": 3005, "First": 3006,
		"BitAnd": 3008, "BitOr": 3009, "BitXor": 3010, "SumInt": 3021}[name]
	if name == "Avg" {
		return node(of, t, name, argument), []sqlType{counter, t}
	}
	return node(of, t, name, argument), []sqlType{t}
}
