package tui

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/charmbracelet/lipgloss"
)

// width returns the width of s in terminal cells.
func width(s string) int {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return lipgloss.Width(s)
		}
	}
	return len(s)
}

// cut returns the longest prefix of s that fits into w cells.
func cut(s string, w int) string {
	if w <= 0 {
		return ""
	}
	if width(s) <= w {
		return s
	}
	end := 0
	for i, r := range s {
		next := i + utf8.RuneLen(r)
		if width(s[:next]) > w {
			break
		}
		end = next
	}
	return s[:end]
}

// fit pads or truncates s to exactly w cells. Truncated text ends with mark.
func fit(s string, w int, right bool, mark string) string {
	if w <= 0 {
		return ""
	}
	n := width(s)
	if n > w {
		s = cut(s, w-width(mark)) + mark
		n = width(s)
		if n > w {
			s = cut(s, w)
			n = width(s)
		}
	}
	if right {
		return strings.Repeat(" ", w-n) + s
	}
	return s + strings.Repeat(" ", w-n)
}

const none = "-"

// amount formats a number in at most five cells: 999, 1.2k, 45k, 1.2M.
func amount(n float64) string {
	if math.IsNaN(n) || math.IsInf(n, 0) {
		return none
	}
	units := []string{"", "k", "M", "G", "T", "P", "E"}
	if math.Abs(n) >= 999.5e18 {
		return strings.ReplaceAll(strconv.FormatFloat(n, 'e', 0, 64), "e+", "e")
	}
	i := 0
	for math.Abs(n) >= 999.5 && i < len(units)-1 {
		n /= 1000
		i++
	}
	isSmallInteger := i == 0 && n == math.Trunc(n)
	if isSmallInteger || math.Abs(n) >= 99.95 {
		return strconv.FormatFloat(n, 'f', 0, 64) + units[i]
	}
	return strconv.FormatFloat(n, 'f', 1, 64) + units[i]
}

// percentText formats a percentage.
func percentText(n float64) string {
	if math.IsNaN(n) {
		return none
	}
	return fmt.Sprintf("%.0f%%", n)
}

// lastMinute downsamples the last minute of a series to at most n averages. A bucket without valid
// samples is NaN.
func lastMinute(values []float64, every time.Duration, n int) []float64 {
	per := max(1, int(time.Minute/max(every, time.Millisecond))/max(n, 1))
	values = values[max(0, len(values)-per*n):]
	var out []float64
	for len(values) > 0 {
		size := len(values) % per
		if size == 0 {
			size = per
		}
		sum := 0.0
		count := 0
		for _, v := range values[:size] {
			if !math.IsNaN(v) && !math.IsInf(v, 0) {
				sum += v
				count++
			}
		}
		out = append(out, sum/float64(count)) // NaN if count is 0
		values = values[size:]
	}
	return out
}

// peak returns the largest finite value, and at least 0.
func peak(values []float64) float64 {
	top := 0.0
	for _, v := range values {
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			top = max(top, v)
		}
	}
	return top
}

// bars draws the newest values as a sparkline of w cells, scaled to their maximum. NaN leaves a gap.
func bars(values []float64, w int, glyphs []string) string {
	if w <= 0 {
		return ""
	}
	values = values[max(0, len(values)-w):]
	top := peak(values)
	var b strings.Builder
	b.WriteString(strings.Repeat(" ", w-len(values)))
	for _, v := range values {
		switch {
		case math.IsNaN(v) || math.IsInf(v, 0) || v < 0:
			b.WriteByte(' ')
		case top == 0 || v == 0:
			b.WriteString(glyphs[0])
		default:
			i := int(math.Ceil(v / top * float64(len(glyphs)-1)))
			b.WriteString(glyphs[min(max(i, 1), len(glyphs)-1)])
		}
	}
	return b.String()
}

// chart draws the newest values w cells wide and h lines high, clipped to the range 0 to top. NaN
// leaves a gap.
func chart(values []float64, w, h int, top float64, glyphs []string) []string {
	values = values[max(0, len(values)-max(w, 0)):]
	out := make([]string, max(h, 0))
	steps := len(glyphs) - 1

	for row := range out {
		var b strings.Builder
		b.WriteString(strings.Repeat(" ", max(w, 0)-len(values)))
		floor := float64((h - 1 - row) * steps)
		for _, v := range values {
			if math.IsNaN(v) || v < 0 || top <= 0 {
				b.WriteByte(' ')
				continue
			}
			level := math.Ceil(min(v/top, 1) * float64(h*steps))
			switch part := int(level - floor); {
			case part >= steps:
				b.WriteString(glyphs[steps])
			case part > 0:
				b.WriteString(glyphs[part])
			case row == h-1:
				b.WriteString(glyphs[0])
			default:
				b.WriteByte(' ')
			}
		}
		out[row] = b.String()
	}
	return out
}
