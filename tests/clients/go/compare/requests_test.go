package compare

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tikv/client-go/v2/kv"
	"google.golang.org/protobuf/encoding/protowire"
)

const dagRequest, analyzeRequest, checksumRequest = 103, 104, 105

type request struct {
	kind int64
	data msg
	// All keys that the request may read start with it.
	prefix []byte
	text   string
	// describe turns a response into lines that must be equal.
	describe func(msg) []string

	isReverse, isUnordered bool
	// The same request with no limit, if it has one.
	unlimited *request
}

// plan is a DAG request under construction.
type plan struct {
	scope
	request
	executors [][]byte
}

func (p *plan) add(kind int64, field protowire.Number, body msg, text ...any) {
	p.executors = append(p.executors, msg{}.int(1, kind).bytes(field, body))
	p.text += fmt.Sprintln(text...)
}

func list(m msg, field protowire.Number, all []expr) (msg, []string) {
	var texts []string
	for _, e := range all {
		m, texts = m.bytes(field, e.encoded), append(texts, e.text)
	}
	return m, texts
}

func typesOf(all []expr) (types []sqlType) {
	for _, e := range all {
		types = append(types, e.sqlType)
	}
	return types
}

func withColumns(m msg, field protowire.Number, columns []column) msg {
	for _, c := range columns {
		m = m.bytes(field, c.message())
	}
	return m
}

func (t *table) withKeyIDs(m msg, field protowire.Number) msg {
	for _, c := range t.handle {
		if t.isClustered() {
			m = m.int(field, c.id)
		}
	}
	return m
}

func (p *plan) scan(t *table) {
	var columns []column
	partition := []column{{sqlType: bigint, id: -3}}[:p.IntN(5)/4]
	p.isReverse = p.oneIn(4)
	if p.oneIn(3) {
		ix := pick(p.random, t.indexes...)
		columns, p.prefix = slices.Concat(ix.columns, t.handle, partition), ix.prefix
		p.add(1, 3, t.withKeyIDs(withColumns(nil, 3, columns), 6).flag(4, p.isReverse), "index scan", columns)
	} else {
		for _, position := range p.Perm(len(t.columns))[:pick(p.random, 1, 3, 10, 20)] {
			columns = append(columns, t.columns[position])
		}
		columns, p.prefix = append(columns, partition...), t.prefix
		p.add(0, 2, t.withKeyIDs(withColumns(nil, 2, columns), 4).flag(3, p.isReverse), "table scan", columns)
	}
	for _, c := range columns {
		p.types = append(p.types, c.sqlType)
	}
}

func (p *plan) exprs(count, depth int) (all []expr) {
	for range count {
		all = append(all, p.any(depth))
	}
	return all
}

func (p *plan) aggregation() {
	var functions []expr
	var types []sqlType
	for range 1 + p.IntN(3) {
		function, results := p.aggregate()
		functions, types = append(functions, function), append(types, results...)
	}
	keys, executor := p.exprs(p.IntN(3), p.IntN(2)), pick[int64](p.random, 3, 3, 6)
	for i, key := range keys {
		// TiKV puts 0 and -0 in different groups. It also gives a key the declared precision of its type,
		// which a value that has come through a string has too.
		if key.kind == kReal {
			keys[i] = call(plain(kReal, tDouble), "PlusReal", key, call(plain(kReal, tDouble), "CastIntAsReal", number(0)))
		} else if key.text[0] != '#' && slices.Contains([]kind{kDecimal, kTime, kDuration}, key.kind) {
			t := p.result(key.kind)
			keys[i] = call(t, "CastStringAs"+key.kind, call(plain(kString, tVarchar), "Cast"+key.kind+"AsString", key))
		}
	}
	body, keyTexts := list(nil, 1, keys)
	body, texts := list(body, 2, functions)
	p.add(executor, 5, body, "aggregation", executor, texts, "by", keyTexts)
	p.types, p.isUnordered = append(types, typesOf(keys)...), executor == 3
}

// topN outputs only its keys, since rows that tie may come in any order. So may strings that are equal
// in their collation, and numbers with different scales, so their text is sorted by too.
func (p *plan) topN() {
	keys := p.exprs(1+p.IntN(2), 1)
	body, texts := list(nil, 1, keys)
	p.add(11, 13, body, "projection", texts)
	p.types, body = typesOf(keys), msg{}.int(2, pick[int64](p.random, 1, 5, 50))
	for position := range keys {
		body = body.bytes(1, msg{}.bytes(1, p.column(position).encoded).flag(2, p.oneIn(2)))
	}
	for position, key := range keys {
		if key.kind != kInt && key.kind != kEnum {
			exact := call(plain(kString, tVarchar), "Cast"+key.kind+"AsString", p.column(position))
			body = body.bytes(1, msg{}.bytes(1, exact.encoded))
		}
	}
	p.add(4, 6, body, "top-N")
}

func (r random) dag(t *table, mayUseChunks bool) request {
	p := plan{scope: scope{random: r}}
	p.scan(t)
	if r.oneIn(2) {
		conditions := []expr{p.condition(r.IntN(4))}
		// TiKV takes every JSON constant for false.
		if other := p.any(1); r.oneIn(5) && !strings.HasPrefix(other.text, "json:") {
			conditions = append(conditions, other)
		}
		body, texts := list(nil, 1, conditions)
		p.add(2, 4, body, "selection", texts)
	}
	switch r.IntN(8) {
	case 0, 1, 2:
		columns := p.exprs(1+r.IntN(3), 1+r.IntN(3))
		body, texts := list(nil, 1, columns)
		p.add(11, 13, body, "projection", texts)
		p.types = typesOf(columns)
	case 3, 4, 5:
		p.aggregation()
	case 6:
		p.topN()
	}

	// A SELECT, or an UPDATE in strict mode.
	flags, mode := int64(1<<1|1<<5|1<<6), pick[int64](r, 0, 0, 1<<23, 1<<25)
	if r.oneIn(10) {
		flags, mode = 1<<4, 1<<21|1<<26
	}
	zone := pick(r, "", "", "Europe/Berlin", "America/New_York")
	settings := msg{}.int(3, pick[int64](r, 0, 19800, -3600)).int(4, flags).int(9, mode).bytes(11, []byte(zone)).int(19, pick[int64](r, 4, 4, 0, 10))
	settings = settings.flag(8, mayUseChunks && r.oneIn(2))
	for position := range p.types {
		settings = settings.int(5, int64(position))
	}
	p.text += fmt.Sprintln("flags", flags, "mode", mode, "zone", zone)
	p.kind, p.data = dagRequest, settings.bytes(2, p.executors...)
	p.describe = func(response msg) []string { return describeSelect(response, p.types, p.isUnordered) }
	// TiKV crashes if a selection fails beyond the limit and a projection lies between them.
	mayCrash := strings.Contains(p.text, "\nselection") && strings.Contains(p.text, "\nprojection") && !strings.Contains(p.text, "top-N")
	if !p.isUnordered && !mayCrash && r.oneIn(6) {
		unlimited := p.request
		// A limit of 0 crashes TiKV.
		p.add(5, 7, msg{}.int(1, pick[int64](r, 1, 10, 100)), "limit")
		p.data, p.unlimited = settings.bytes(2, p.executors...), &unlimited
	}
	return p.request
}

// other returns a request for a checksum or for statistics. Samples are large enough to hold all rows.
func (r random) other(t *table) request {
	ix := pick(r, t.indexes...)
	// With one bucket, TiKV loses rows.
	buckets, sketch := pick[int64](r, 2, 5, 256), pick[int64](r, 8, 1000)
	keys := func(columns []column) msg {
		return msg{}.int(1, buckets).int(2, int64(len(columns))).int(3, 3).int(4, 16).int(6, sketch).int(7, 3).int(8, pick[int64](r, 1, 2))
	}
	columns := t.withKeyIDs(withColumns(msg{}.int(1, buckets).int(3, sketch).int(5, 2).int(6, 8), 4, t.columns), 7)
	all := columns.int(2, 1e6)
	analyze := func(kind int64, prefix []byte, index, columns msg, describe func(msg) []string) request {
		data := msg{}.int(1, kind).bytes(5, index).bytes(6, columns)
		return request{kind: analyzeRequest, data: data, prefix: prefix, text: fmt.Sprint("analyze ", kind), describe: describe}
	}
	switch choice := r.IntN(6); {
	case choice == 0:
		return analyze(0, ix.prefix, keys(ix.columns), nil, describeIndex)
	case choice == 1:
		return analyze(1, t.prefix, nil, all, describeColumns)
	case choice == 2:
		groups := []byte(msg{}.int(1, 3).int(1, int64(len(t.columns)-1)).int(1, 0))
		byRate := protowire.AppendFixed64(protowire.AppendTag(slices.Clip(columns), 11, protowire.Fixed64Type), math.Float64bits(1))
		return analyze(5, t.prefix, nil, pick(r, all, byRate).bytes(10, groups, msg{}.int(1, 4)), describeColumns)
	case choice == 3 && t.isClustered():
		return analyze(2, t.prefix, keys(t.handle), nil, describeIndex)
	case choice == 4 && t.isClustered():
		return analyze(4, t.prefix, keys(t.handle), all, func(m msg) []string { return append(describeColumns(m.part(1)), describeIndex(m.part(2))...) })
	}
	prefix := pick(r, t.prefix, ix.prefix)
	rule := pick(r, nil, msg{}.bytes(1, []byte("old")).bytes(2, prefix[:9]))
	return request{kind: checksumRequest, data: msg{}.bytes(4, rule), prefix: prefix, text: "checksum", describe: func(m msg) []string {
		return []string{fmt.Sprint(m.number(1), m.number(2), m.number(3))}
	}}
}

func whole(prefix []byte) kv.KeyRange {
	return kv.KeyRange{StartKey: prefix, EndKey: slices.Concat(prefix, bytes.Repeat([]byte{0xff}, 9))}
}

// ranges returns all keys with the prefix, a few parts of them, or single ones.
func (r random) ranges(t *table, prefix []byte) (ranges []kv.KeyRange) {
	if r.oneIn(2) {
		return []kv.KeyRange{whole(prefix)}
	}
	keys, arePoints := t.keys(prefix), r.oneIn(2)
	for from := r.IntN(len(keys) / 2); from < len(keys); from += 1 + r.IntN(len(keys)/4) {
		start := keys[from]
		if !arePoints {
			from = min(len(keys)-1, from+r.IntN(len(keys)/3))
		}
		end := append(slices.Clip(keys[from]), 0)
		if !t.isClustered() && bytes.Equal(prefix, t.prefix) && bytes.Compare(keys[from][len(prefix):], bytes.Repeat([]byte{0xff}, 8)) < 0 {
			end = kv.PrefixNextKey(keys[from])
		}
		ranges = append(ranges, kv.KeyRange{StartKey: start, EndKey: end})
	}
	return ranges
}
