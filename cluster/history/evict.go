package history

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// This file keeps the history within its size limit, without letting one tenant's writes push out everyone's history.
// To evict a namespace from a file is to rewrite the file without that namespace's records. The heads of its blocks
// then name the namespace (see evictionNote), so that queries report a gap.
//
// While the files are too large, prune calls evictionStep, which does the first of these that applies:
//
//  1. It measures a file of an earlier run, to learn how many of its bytes belong to each namespace.
//  2. If one namespace has more than its protected share, it evicts the largest from the oldest file that has it.
//     Cluster-scoped objects are never evicted, and a file that has only that namespace is deleted instead.
//  3. It returns false, and prune deletes the oldest file.
//
// The newest file is never rewritten, because it may be open for writing.

const (
	// A namespace's protected share is the size limit divided by protectedDivisor. Within it, the namespace loses changes
	// only with the oldest file. Deleting a file is much cheaper than rewriting it once for each namespace.
	protectedDivisor = 8
	// maxEvictionSteps bounds the files that one prune reads, because the Store is locked meanwhile.
	maxEvictionSteps = 32
	// A prune that runs out of steps can leave an excess of the size limit divided by excessDivisor. After a start,
	// measuring takes many prunes, and each would otherwise delete the oldest file of all namespaces.
	excessDivisor = 8
	// A rewritten file is appended to its predecessor if that is below the rotation size divided by mergeDivisor.
	// Otherwise a flood would leave a nearly empty file for each file that it filled.
	mergeDivisor = 4

	rewriteFormat  = "%08d-%08d.tmp" // the numbers of the first and the last file that it replaces
	recordOverhead = 16              // an estimate of a record's bytes besides its values and name
)

// evictionStep measures or rewrites one file. It returns false if the oldest file should be deleted instead. The
// caller holds mu.
func (s *Store) evictionStep() bool {
	closed := s.files[:len(s.files)-1]
	if i := slices.IndexFunc(closed, func(f *file) bool { return f.usage == nil }); i >= 0 {
		closed[i].measure()
		return true
	}
	namespace, bytes := s.largestNamespace()
	i := slices.IndexFunc(closed, func(f *file) bool { return f.usage[namespace] > 0 })
	clusterScoped := namespace == ""
	protected := bytes <= s.options.Limits.Bytes/protectedDivisor
	onlyInNewest := i < 0
	if clusterScoped || protected || onlyInNewest {
		return false
	}
	if i == 0 && len(closed[0].usage) == 1 {
		return false // the oldest file has nothing else, so deleting it has the same effect
	}
	if err := s.evict(namespace, i); err != nil {
		s.options.Log.Warn("history: cannot remove a namespace's changes from a file", "error", err)
		// Measuring finds damage in the file or its predecessor, which would otherwise fail every attempt.
		for _, f := range s.files[max(i-1, 0):min(i+1, len(s.files)-1)] {
			f.measure()
		}
		return false
	}
	return true
}

func (s *Store) largestNamespace() (largest string, bytes int64) {
	total := map[string]int64{}
	for _, f := range s.files {
		for namespace, n := range f.usage {
			total[namespace] += n
		}
	}
	for _, namespace := range slices.Sorted(maps.Keys(total)) {
		if total[namespace] > bytes {
			largest, bytes = namespace, total[namespace]
		}
	}
	return largest, bytes
}

// addUsage divides a block's stored size among its namespaces, in proportion to their records. Each gets at least one
// byte.
func (f *file) addUsage(block *messages.HistoryBlock, size int) {
	plain, total := map[string]int64{}, int64(0)
	for _, r := range block.Records {
		key := block.Keys[r.Key]
		n := int64(len(r.Old) + len(r.New) + len(key.Name) + recordOverhead)
		plain[key.Namespace] += n
		total += n
	}
	for namespace, n := range plain {
		f.usage[namespace] += max(1, n*int64(size)/total)
	}
}

// measure sets the usage of a file from an earlier run. A damaged file belongs to no namespace, so it is never
// rewritten.
func (f *file) measure() {
	f.usage = map[string]int64{}
	err := f.readBlocks(func(_ *messages.HistoryHead, block *messages.HistoryBlock, size int) { f.addUsage(block, size) })
	if err != nil {
		f.usage, f.damaged = map[string]int64{}, true
	}
}

// readBlocks calls visit with each block and its stored size.
func (f *file) readBlocks(visit func(*messages.HistoryHead, *messages.HistoryBlock, int)) error {
	r, err := f.open()
	if err != nil {
		return err
	}
	defer r.Close()
	b := blockReader{r: r, fileEnd: f.size}
	for {
		start := max(b.blockEnd, int64(len(magic)))
		head, err := b.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		block, err := b.read()
		if err != nil {
			return err
		}
		visit(head, block, int(b.blockEnd-start))
	}
}

// evict removes a namespace's records from s.files[i]. If the preceding file is small, the result replaces both. It is
// written to a temporary file, and then takes the name of the first file that it replaces.
func (s *Store) evict(namespace string, i int) error {
	from := i                                              // the index of the first file to replace
	clockSetBack := s.files[i].earliest < s.files[i].since // only a file's first block can show that
	if i > 0 && !clockSetBack && s.canAppendTo(s.files[i-1], s.files[i]) {
		from = i - 1
	}
	sources := s.files[from : i+1]
	result := *sources[0]
	result.upTo, result.until, result.written = s.files[i].upTo, s.files[i].until, s.files[i].written
	content, err := result.rebuild(sources, namespace)
	if err != nil {
		return err
	}
	temporary := filepath.Join(s.options.Dir, fmt.Sprintf(rewriteFormat, result.number, s.files[i].number))
	defer os.Remove(temporary) // after a failure
	if err := writeWithAgeOf(temporary, content, s.files[i].path); err != nil {
		return err
	}
	for _, f := range sources {
		if err := s.keepForReaders(f); err != nil {
			return err
		}
	}
	// If the agent crashes between the removal and the rename, recoverRewrites does the rename.
	if from < i {
		if err := os.Remove(s.files[i].path); err != nil {
			return err
		}
		s.files = slices.Delete(s.files, i, i+1)
	}
	if err := os.Rename(temporary, result.path); err != nil {
		return err
	}
	s.files[from] = &result
	return nil
}

// recoverRewrites cleans up after a crash in evict. A temporary file is complete once the last file that it replaces
// is gone, and is then the only copy of that file's changes.
func recoverRewrites(dir string) error {
	missing := func(number uint64) bool {
		_, err := os.Stat(filepath.Join(dir, fmt.Sprintf(nameFormat, number)))
		return errors.Is(err, os.ErrNotExist)
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		var first, last uint64
		if _, err := fmt.Sscanf(e.Name(), rewriteFormat, &first, &last); err != nil {
			continue
		}
		temporary := filepath.Join(dir, e.Name())
		if missing(last) && !missing(first) {
			err = errors.Join(err, os.Rename(temporary, filepath.Join(dir, fmt.Sprintf(nameFormat, first))))
		} else {
			err = errors.Join(err, os.Remove(temporary))
		}
	}
	return err
}

// canAppendTo reports whether the rewritten second file can be merged into first; see mergeDivisor.
func (s *Store) canAppendTo(first, second *file) bool {
	small := first.size < s.rotationSize()/mergeDivisor
	// The result expires with second, so it must not span much more than any other file.
	shortSpan := second.until-first.earliest <= (s.options.Limits.Age / filesPerRetention).Milliseconds()
	return small && shortSpan && !first.damaged
}

// rebuild returns the content of sources without a namespace's records, and sets f's size and usage accordingly. The
// result stays self-contained, because an object's first record in each source includes its old value.
func (f *file) rebuild(sources []*file, namespace string) ([]byte, error) {
	var heads []*messages.HistoryHead
	var blocks []*messages.HistoryBlock
	for _, source := range sources {
		err := source.readBlocks(func(head *messages.HistoryHead, block *messages.HistoryBlock, _ int) {
			block = withoutNamespace(head, block, namespace)
			// A block that has become empty is dropped if the previous head can cover its range.
			if n := len(heads); n > 0 && len(block.Records) == 0 && canExtend(heads[n-1], head) {
				heads[n-1].UpTo, heads[n-1].Until = head.UpTo, head.Until
				return
			}
			heads, blocks = append(heads, head), append(blocks, block)
		})
		if err != nil {
			return nil, err
		}
	}
	f.usage = map[string]int64{}
	content := []byte(magic)
	for i, block := range blocks {
		stored, err := frameBlock(heads[i], block)
		if err != nil {
			return nil, err
		}
		f.addUsage(block, len(stored))
		content = append(content, stored...)
	}
	f.size = int64(len(content))
	return content, nil
}

// canExtend reports whether the range of next can be added to that of previous without changing any gap.
func canExtend(previous, next *messages.HistoryHead) bool {
	reason, _ := splitGap(next.Gap)
	sameGap := next.Gap == previous.Gap && reason == ""
	clockSetBack := previous.Until < previous.Since
	return next.After == previous.UpTo && sameGap && !clockSetBack
}

// withoutNamespace returns a block without a namespace's records, and updates its head. Records depend on the block's
// tables and on their predecessors, so the kept ones get new indexes, and absorb the differences of the removed ones.
func withoutNamespace(head *messages.HistoryHead, block *messages.HistoryBlock, namespace string) *messages.HistoryBlock {
	if !slices.ContainsFunc(block.Keys, func(k *messages.ObjectKey) bool { return k.Namespace == namespace }) {
		return block
	}
	reason, evicted := splitGap(head.Gap)
	head.Gap, head.Marks = joinGap(reason, append(evicted, namespace)), nil
	kept := &messages.HistoryBlock{}
	keys, authors := map[uint32]uint32{}, map[uint32]uint32{0: 0} // the new indexes, by the old ones
	var version, at int64                                         // differences from the last kept record
	for _, r := range block.Records {
		version, at = version+r.Version, at+r.Time
		key := block.Keys[r.Key]
		if key.Namespace == namespace {
			continue
		}
		if _, known := keys[r.Key]; !known {
			keys[r.Key] = uint32(len(kept.Keys))
			kept.Keys = append(kept.Keys, key)
			marks := indexHashes(api.Key{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
			head.Marks = append(head.Marks, marks[:]...)
		}
		if _, known := authors[r.Author]; !known {
			kept.Authors = append(kept.Authors, block.Authors[r.Author-1])
			authors[r.Author] = uint32(len(kept.Authors))
		}
		r.Key, r.Author, r.Version, r.Time = keys[r.Key], authors[r.Author], version, at
		version, at = 0, 0
		kept.Records = append(kept.Records, r)
	}
	slices.Sort(head.Marks)
	head.Marks = slices.Compact(head.Marks)
	return kept
}

// writeWithAgeOf writes a file durably, with the modification time of model. That time stores the file's age.
func writeWithAgeOf(path string, content []byte, model string) error {
	info, err := os.Stat(model)
	if err != nil {
		return err
	}
	out, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = out.Write(content)
	return cmp.Or(err, out.Sync(), out.Close(), os.Chtimes(path, info.ModTime(), info.ModTime()))
}
