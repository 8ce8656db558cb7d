package compare

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tikv/client-go/v2/util/codec"
)

// A request that fails for several rows or expressions may report any of its errors.
const failed = "SQL error"

func describeSelect(response msg, types []sqlType, isUnordered bool) (rows []string) {
	if response.parts(1) != nil {
		return []string{failed}
	}
	for _, chunk := range response.parts(3) {
		if response.number(9) == 1 {
			rows = append(rows, rowsInColumns(chunk.part(3), types)...)
		} else {
			rows = append(rows, rowsInDatums(chunk.part(3), len(types))...)
		}
	}
	if isUnordered {
		slices.Sort(rows)
	}
	return rows
}

func rowsInDatums(data []byte, columns int) (rows []string) {
	for len(data) > 0 {
		values := make([]string, columns)
		for i := range values {
			data, values[i] = takeDatum(data[0], data[1:])
		}
		rows = append(rows, strings.Join(values, " | "))
	}
	return rows
}

// takeDatum shows the bits of an integer, however it is encoded.
func takeDatum(flag byte, data []byte) ([]byte, string) {
	switch flag {
	case 0:
		return data, "NULL"
	case 1:
		rest, text, _ := codec.DecodeBytes(data, nil)
		return rest, fmt.Sprintf("%q", text)
	case 2:
		length, size := binary.Varint(data)
		return data[size+int(length):], fmt.Sprintf("%q", data[size:size+int(length)])
	case 3, 7:
		return data[8:], fmt.Sprint(int64(binary.BigEndian.Uint64(data) ^ 1<<63))
	case 4:
		return data[8:], fmt.Sprint(int64(binary.BigEndian.Uint64(data)))
	case 5:
		bits := binary.BigEndian.Uint64(data)
		return data[8:], fmt.Sprint("real ", math.Float64frombits(bits^(1<<63|(bits>>63-1))))
	case 6:
		return takeDecimal(data)
	case 8:
		number, size := binary.Varint(data)
		return data[size:], fmt.Sprint(number)
	case 9:
		number, size := binary.Uvarint(data)
		return data[size:], fmt.Sprint(int64(number))
	}
	size := 9
	switch data[0] {
	case 1, 3:
		size = 1 + int(binary.LittleEndian.Uint32(data[5:]))
	case 4:
		size = 2
	case 12, 13:
		start := int(data[0]) - 11
		length, bytes := binary.Uvarint(data[start:])
		size = start + bytes + int(length)
	case 17:
		size = 13
	}
	return data[size:], "json " + hexOf(data[:size])
}

func showDecimal(isNegative bool, whole, fraction string) string {
	return map[bool]string{true: "-"}[isNegative] + strings.TrimLeft(whole, "0") + "." + fraction
}

func takeDecimal(data []byte) ([]byte, string) {
	precision, scale, isNegative := int(data[0]), int(data[1]), data[2]&0x80 == 0
	digits, flip, data := "", byte(0x80), data[2:]
	for _, size := range groups(precision, scale) {
		word := 0
		for _, it := range data[:groupBytes[size]] {
			word, flip = word<<8|int(it^flip^map[bool]byte{true: 0xff}[isNegative]), 0
		}
		digits, data = digits+fmt.Sprintf("%09d", word)[9-size:], data[groupBytes[size]:]
	}
	return data, showDecimal(isNegative, digits[:precision-scale], digits[precision-scale:])
}

func decimalInChunk(data []byte) string {
	digits, whole := "", (int(data[0])+8)/9*9
	for word := range slices.Chunk(data[4:], 4) {
		digits += fmt.Sprintf("%09d", binary.LittleEndian.Uint32(word))
	}
	return fmt.Sprint(showDecimal(data[3] != 0, digits[:whole], digits[whole:whole+int(data[1])]), " shown with ", data[2])
}

func rowsInColumns(data []byte, types []sqlType) []string {
	take := func(size int) (part []byte) {
		part, data = data[:size], data[size:]
		return part
	}
	rows := make([]string, binary.LittleEndian.Uint32(data))
	for _, t := range types {
		present := slices.Repeat([]byte{0xff}, (len(rows)+7)/8)
		if binary.LittleEndian.Uint32(take(8)[4:]) > 0 {
			present = take(len(present))
		}
		width, offsets := map[kind]int{kInt: 8, kReal: 8, kDecimal: 40, kTime: 8, kDuration: 8}[t.kind], []byte(nil)
		if t.code == tFloat {
			width = 4
		} else if width == 0 || t.code == tBit {
			offsets = take(8 * (len(rows) + 1))
		}
		for i := range rows {
			if offsets != nil {
				width = int(binary.LittleEndian.Uint64(offsets[8*i+8:]) - binary.LittleEndian.Uint64(offsets[8*i:]))
			}
			switch value := take(width); {
			case present[i/8]>>(i%8)&1 == 0:
				rows[i] += "NULL | "
			case t.kind == kDecimal:
				rows[i] += decimalInChunk(value) + " | "
			default:
				rows[i] += hexOf(value) + " | "
			}
		}
	}
	return rows
}

func sorted[T string | uint64](list []T) string {
	return fmt.Sprint(slices.Sorted(slices.Values(list)))
}

func distinctSketch(m msg) string { return fmt.Sprint("distinct ", m.number(1), sorted(m.numbers(2))) }

func frequencySketch(m msg) string {
	rows := m.each(1, func(row msg) string { return fmt.Sprint(row.numbers(1)) })
	return fmt.Sprint("frequencies ", rows, sorted(m.each(2, func(top msg) string { return fmt.Sprint(hexOf(top.part(1)), "*", top.number(2)) })))
}

func histogram(m msg) []string {
	return append(m.each(2, func(it msg) string {
		return fmt.Sprintln("bucket", it.number(1), hexOf(it.part(2)), hexOf(it.part(3)), it.number(4), it.number(5))
	}), fmt.Sprint("values ", m.number(1)))
}

func describeIndex(m msg) []string {
	return append(histogram(m.part(1)), frequencySketch(m.part(2)), distinctSketch(m.part(3).part(4)))
}

func describeColumns(m msg) []string {
	columns := m.each(1, func(it msg) string {
		return fmt.Sprintln(it.each(1, hexOf), it.number(2), it.number(3), distinctSketch(it.part(4)), frequencySketch(it.part(5)), it.number(6))
	})
	rows := m.part(3)
	samples := rows.each(1, func(it msg) string { return fmt.Sprint(it.each(1, hexOf)) })
	slices.Sort(samples)
	totals := fmt.Sprint(rows.numbers(2), rows.number(3), rows.numbers(5))
	return slices.Concat(columns, histogram(m.part(2)), samples, rows.each(4, distinctSketch), []string{totals})
}
