package compare

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/tikv/client-go/v2/util/codec"
)

type column struct {
	sqlType
	id       int64
	isHandle bool
	// Set for a column that the rows predate.
	fallback []byte
}

func (c column) String() string { return fmt.Sprint(c.id, c.sqlType) }

func (c column) message() []byte {
	m := msg{}.int(1, c.id).int(2, c.code).int(3, c.collation).int(4, c.length).int(5, c.scale).int(6, c.flags)
	return c.withMembers(m).bytes(8, c.fallback).flag(21, c.isHandle)
}

// isLossy returns whether a key holds only the sort key of the column's values.
func (c column) isLossy() bool {
	return c.kind == kString && c.collation != cBinary && (c.collation != cBin || c.code != tChar)
}

// key need not use the real sort key, because neither server looks into it.
func (c column) key(v value) []byte {
	if c.isLossy() {
		v.payload = bytes.TrimRight(v.payload, " ")
		if c.collation != cBin {
			v.payload = bytes.ToUpper(v.payload)
		}
	}
	return c.datum(v, true)
}

type row map[int64]value

type index struct {
	prefix   []byte
	columns  []column
	isUnique bool
	// A global index of a partitioned table names the partition of each entry.
	isGlobal bool
}

type table struct {
	prefix []byte
	// The integer handle, or the columns of a clustered key. They come first in columns.
	handle  []column
	columns []column
	indexes []index
	pairs   map[string][]byte
}

func (t *table) isClustered() bool { return !t.handle[0].isHandle }

func (t *table) keys(prefix []byte) (keys [][]byte) {
	for _, key := range slices.Sorted(maps.Keys(t.pairs)) {
		if bytes.HasPrefix([]byte(key), prefix) {
			keys = append(keys, []byte(key))
		}
	}
	return keys
}

func (r random) table(id int64, rows int) *table {
	base := codec.EncodeInt([]byte("t"), id)
	t := &table{prefix: slices.Concat(base, []byte("_r")), pairs: map[string][]byte{}}
	number, text := plain(kInt, tBigint), sqlType{kString, tVarchar, 0, 64, -1, pick[int64](r, cBinary, cBin, cGeneral)}
	number.flags = pick[int64](r, 0, 0, fUnsigned)
	t.handle = pick(r, []column{{number, 1, true, nil}}, []column{{number, 1, true, nil}}, []column{{text, 1, false, nil}, {number, 2, false, nil}})

	types := []sqlType{{kInt, tYear, fUnsigned, 4, 0, cBinary}, {kInt, tBit, fUnsigned, 12, 0, cBinary},
		{kEnum, tEnum, 0, -1, -1, cGeneral}, {kOpaque, tSet, 0, -1, -1, cBin}, {kString, tChar, 0, 40, -1, cBin}}
	for _, k := range slices.Concat(kinds, kinds, []kind{kString}) {
		types = append(types, r.sqlType(k))
	}
	// An id above 255 needs the large variant of format 2.
	t.columns, id = slices.Clone(t.handle), pick[int64](r, 3, 3, 250)
	for i, ty := range types {
		t.columns = append(t.columns, column{sqlType: ty, id: id + int64(i)})
	}
	added := &t.columns[len(t.columns)-1-r.IntN(len(kinds))]
	added.fallback = added.datum(r.value(added.sqlType), false)

	for i := range int64(4) {
		ix := index{prefix: codec.EncodeInt(slices.Concat(base, []byte("_i")), i+1), isUnique: r.oneIn(2), isGlobal: r.oneIn(4)}
		for _, position := range r.Perm(len(t.columns) - len(t.handle))[:4] {
			c := t.columns[len(t.handle)+position]
			if c.kind != kJSON && c.collation != cOld && len(ix.columns) <= int(i) {
				ix.columns = append(ix.columns, c)
			}
		}
		if ix.columns != nil {
			t.indexes = append(t.indexes, ix)
		}
	}
	for i := range rows {
		t.insert(r, r.row(t, i))
	}
	return t
}

func (r random) row(t *table, number int) row {
	values := row{}
	for _, c := range t.columns {
		values[c.id] = r.value(c.sqlType)
	}
	if t.isClustered() {
		values[1] = value{payload: []byte(pick(r, texts...))}
	}
	handle := []int64{math.MinInt64, math.MaxInt64, -1, int64(number) * 3}[min(number, 3)]
	values[t.handle[len(t.handle)-1].id] = value{bits: handle}
	return values
}

func (t *table) insert(r random, values row) {
	handle := codec.EncodeInt(nil, values[1].bits)
	if t.isClustered() {
		handle = keyOf(t.handle, values)
	}
	stored := slices.DeleteFunc(slices.Clone(t.columns), func(c column) bool {
		return c.fallback != nil || c.id <= int64(len(t.handle)) && !c.isLossy()
	})
	t.pairs[string(t.prefix)+string(handle)] = pick(r, format1, format2, format2)(stored, values)
	for _, ix := range t.indexes {
		key := slices.Concat(ix.prefix, keyOf(ix.columns, values))
		isUnique := ix.isUnique && t.pairs[string(key)] == nil
		if !isUnique && t.isClustered() {
			key = append(key, handle...)
		} else if !isUnique {
			key = slices.Concat(key, []byte{3}, handle)
		}
		t.pairs[string(key)] = t.entry(ix, values, handle, isUnique)
	}
}

func keyOf(columns []column, values row) (key []byte) {
	for _, c := range columns {
		key = append(key, c.key(values[c.id])...)
	}
	return key
}

// entry returns the value of an index entry.
func (t *table) entry(ix index, values row, handle []byte, isUnique bool) []byte {
	var options, tail []byte
	if t.isClustered() {
		options = []byte{125, 1}
		if isUnique {
			options = append(binary.BigEndian.AppendUint16(append(options, 127), uint16(len(handle))), handle...)
		}
	} else if isUnique {
		tail = binary.BigEndian.AppendUint64(nil, uint64(values[1].bits))
	}
	if ix.isGlobal {
		options = codec.EncodeInt(append(options, 126), 77+values[t.handle[len(t.handle)-1].id].bits%2)
	}
	options = append(options, t.restored(ix, values)...)
	if options == nil && isUnique {
		return tail
	} else if options == nil {
		return []byte("0")
	}
	if !t.isClustered() {
		// A value with options needs ten bytes.
		tail = append(tail, make([]byte, max(0, 9-len(options)-len(tail)))...)
	}
	return slices.Concat([]byte{byte(len(tail))}, options, tail)
}

func (t *table) restored(ix index, values row) []byte {
	if !slices.ContainsFunc(slices.Concat(t.handle, ix.columns), column.isLossy) {
		return nil
	} else if !t.isClustered() {
		return format2(ix.columns, values)
	}
	var columns []column
	values = maps.Clone(values)
	for _, c := range slices.Concat(t.handle, ix.columns) {
		if !c.isLossy() {
			continue
		}
		if v := values[c.id]; c.collation == cBin && !v.isNull {
			c.sqlType = plain(kInt, tBigint)
			values[c.id] = value{bits: int64(len(v.payload) - len(bytes.TrimRight(v.payload, " ")))}
		}
		columns = append(columns, c)
	}
	return format2(columns, values)
}

func format1(columns []column, values row) (encoded []byte) {
	for _, c := range columns {
		encoded = append(binary.AppendVarint(append(encoded, 8), c.id), c.datum(values[c.id], false)...)
	}
	return encoded
}

func format2(columns []column, values row) []byte {
	columns = slices.SortedFunc(slices.Values(columns), func(a, b column) int { return int(a.id - b.id) })
	isLarge, idBytes, endBytes := byte(0), 1, 2
	if columns[len(columns)-1].id > 255 {
		isLarge, idBytes, endBytes = 1, 4, 4
	}
	little := func(number, size int) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(number))[:size] }
	var ids, nullIDs, ends, data []byte
	for _, c := range columns {
		if values[c.id].isNull {
			nullIDs = append(nullIDs, little(int(c.id), idBytes)...)
			continue
		}
		data = append(data, c.bare(values[c.id])...)
		ids, ends = append(ids, little(int(c.id), idBytes)...), append(ends, little(len(data), endBytes)...)
	}
	return slices.Concat([]byte{128, isLarge}, little(len(ids)/idBytes, 2), little(len(nullIDs)/idBytes, 2), ids, nullIDs, ends, data)
}
