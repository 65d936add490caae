package config

// Nearest returns the known name most similar to name, or "" if none is close.
func Nearest(name string, known []string) string {
	best := ""
	bestAt := max(1, len(name)/3) + 1
	for _, k := range known {
		if len(name)-len(k) >= bestAt {
			continue // the name may be a whole file long
		}
		if d := distance(name, k); d < bestAt {
			best = k
			bestAt = d
		}
	}
	return best
}

// distance returns the edit distance in bytes. A transposition counts as one edit.
func distance(a, b string) int {
	before := make([]int, len(b)+1)
	last := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	for j := range row {
		last[j] = j
	}
	for i := range len(a) {
		row[0] = i + 1
		for j := range len(b) {
			cost := last[j]
			if a[i] != b[j] {
				cost++
			}
			row[j+1] = min(cost, last[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}
