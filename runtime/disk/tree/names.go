package tree

import (
	"bufio"
	"errors"
	"io"
	"iter"
	"os"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/runtime/disk/spill"
)

// runNames is how many names are sorted in memory. A larger directory is merged from such runs.
const runNames = 8192

// sortedNames appends the names in dir to log, and returns them in order. A directory that changes while it is read
// can list a name twice, but the result has it once. After a read error in log, the result ends early.
func sortedNames(dir *os.File, log *spill.Log) (iter.Seq[string], error) {
	var runs []*bufio.Reader
	var encoded []byte
	for total := 0; ; {
		names, err := dir.Readdirnames(runNames)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		if total += len(names); total > MostFiles {
			return nil, errTooManyFiles
		}
		slices.Sort(names)
		start := log.Len()
		for _, name := range names {
			encoded = append(append(encoded[:0], name...), 0)
			log.Append(encoded)
		}
		runs = append(runs, log.Reader(start, log.Len()))
		if len(names) < runNames {
			return merge(runs), nil
		}
	}
}

// merge yields the distinct names in sorted runs of NUL-terminated names.
func merge(runs []*bufio.Reader) iter.Seq[string] {
	return func(yield func(string) bool) {
		type head struct {
			name string
			rest *bufio.Reader
		}
		var heads []head // the next name of each run, in descending order
		advance := func(run *bufio.Reader) {
			name, err := run.ReadString(0)
			if err != nil {
				return
			}
			name = name[:len(name)-1]
			i, _ := slices.BinarySearchFunc(heads, name, func(h head, name string) int { return strings.Compare(name, h.name) })
			heads = slices.Insert(heads, i, head{name, run})
		}
		for _, run := range runs {
			advance(run)
		}
		for previous := ""; len(heads) > 0; {
			next := heads[len(heads)-1]
			heads = heads[:len(heads)-1]
			advance(next.rest)
			if next.name != previous && !yield(next.name) {
				return
			}
			previous = next.name
		}
	}
}
