// Package spelling compares names, for suggestions after a typing mistake.
package spelling

// Distance returns the Levenshtein distance, or limit if the lengths differ by that much.
func Distance(a, b string, limit int) int {
	x, y := []rune(a), []rune(b)
	if max(len(x), len(y))-min(len(x), len(y)) >= limit {
		return limit
	}
	// row[j] is the distance between the runes of x that are processed so far and y[:j].
	row := make([]int, len(y)+1)
	for j := range row {
		row[j] = j
	}
	for i := range x {
		diagonal := row[0] // the previous row's value, one column to the left
		row[0] = i + 1
		for j := range y {
			substitution := diagonal
			if x[i] != y[j] {
				substitution++
			}
			insertion, deletion := row[j]+1, row[j+1]+1
			diagonal = row[j+1]
			row[j+1] = min(substitution, insertion, deletion)
		}
	}
	return row[len(y)]
}
