// Package logs reads and removes container log files, which Troupe's keeper process writes. The
// log of one container attempt is the file PATH and its rotated files PATH.*, whose
// names sort oldest first. The package uses only these files, and never calls the
// keeper or the runtime.
package logs

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// Options select a part of a log, as [corev1.PodLogOptions] do.
type Options struct {
	Tail       int64 // last lines only; negative: all
	Since      time.Time
	Timestamps bool
	Limit      int64  // bytes; 0: none
	Stream     string // stdout, stderr or, empty, both

	// Follow keeps reading until Ended is closed and the end of the log is reached.
	Follow bool
	Ended  <-chan struct{}
	Begun  chan<- struct{} // if not nil, closed once the start position is fixed

	// Lossless locks the file that is being read, so that the keeper waits instead of deleting it. If unread
	// entries may have been deleted anyway, Read fails with [ErrIncomplete].
	Lossless bool
}

// OptionsOf converts the options of a request that arrived at now.
func OptionsOf(o *corev1.PodLogOptions, now time.Time) Options {
	r := Options{Tail: ptr.Deref(o.TailLines, -1), Limit: ptr.Deref(o.LimitBytes, 0), Timestamps: o.Timestamps, Follow: o.Follow}
	if o.SinceTime != nil {
		r.Since = o.SinceTime.Time
	}
	if o.SinceSeconds != nil {
		r.Since = now.Add(-time.Duration(*o.SinceSeconds) * time.Second)
	}
	if o.Stream != nil && *o.Stream != corev1.LogStreamAll {
		r.Stream = strings.ToLower(*o.Stream)
	}
	return r
}

// errLimit stops a read at Options.Limit.
var errLimit = errors.New("limit reached")

// Read writes the log at path to w. If w has a Flush method, Read calls it whenever it has caught up. The
// error is fs.ErrNotExist for a missing log, or ctx.Err() after cancellation.
func Read(ctx context.Context, path string, o Options, w io.Writer) error {
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	r := &reader{dir: dir, name: filepath.Base(path), options: o, w: bufio.NewWriterSize(w, 32<<10), bytesLeft: math.MaxInt64, atLineStart: true}
	if o.Limit > 0 {
		r.bytesLeft = o.Limit
	}
	if o.Lossless {
		r.w.Reset(stallGuard{client: w, reader: r})
	}
	r.flusher, _ = w.(interface{ Flush() })
	if o.Follow {
		changed, cancel, err := changes.subscribe(filepath.Dir(path))
		if err != nil {
			return fmt.Errorf("follow %s: %w", path, err)
		}
		defer cancel()
		r.changed = changed
	}
	err = r.run(ctx)
	if r.file != nil {
		r.file.Close()
	}
	if err == nil || errors.Is(err, errLimit) {
		err = r.flush()
	}
	return err
}

// reader goes through the files of one log.
type reader struct {
	dir     *os.Root // stays valid when the logs of a deleted pod are moved
	name    string   // of the newest file
	options Options
	changed <-chan struct{}

	file         *os.File
	fileInfo     fs.FileInfo // of file
	in           *bufio.Reader
	partialEntry []byte // an entry whose end is not written yet

	w           *bufio.Writer
	flusher     interface{ Flush() }
	bytesLeft   int64 // bytes that may still be written
	atLineStart bool  // the next entry begins a line
}

func (r *reader) run(ctx context.Context) error {
	if err := r.seekStart(); err != nil {
		return err
	}
	if r.options.Begun != nil {
		close(r.options.Begun)
	}
	ended := false
	for {
		if err := r.drain(ctx); err != nil {
			return err
		}
		// If a newer file exists, this one is complete. Read its last entries, then switch.
		later, err := r.openNext()
		if err != nil {
			return err
		}
		if later != nil {
			if err := r.drain(ctx); err != nil {
				later.Close()
				return err
			}
			if err := r.switchTo(later); err != nil {
				return err
			}
			continue
		}
		if !r.options.Follow || ended {
			return r.checkEnd()
		}
		if err := r.flush(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.options.Ended:
			ended = true
		case <-r.changed:
		}
	}
}

// seekStart opens the file in which the selected entries start, and seeks there.
func (r *reader) seekStart() error {
	files, err := r.open()
	if err != nil {
		return err
	}
	if len(files) == 0 {
		return fmt.Errorf("log %s: %w", filepath.Join(r.dir.Name(), r.name), fs.ErrNotExist)
	}
	start, offset, err := r.findStart(files)
	for i, f := range files {
		if i != start || err != nil {
			f.Close()
		}
	}
	if err != nil {
		return err
	}
	if _, err := files[start].Seek(offset, io.SeekStart); err != nil {
		files[start].Close()
		return err
	}
	return r.switchTo(files[start])
}

// findStart returns the index in files, and the offset in that file, at which reading starts.
func (r *reader) findStart(files []*os.File) (start int, offset int64, err error) {
	// For Tail, go back from the newest file until there are enough lines.
	if missing := r.options.Tail; missing >= 0 {
		for start = len(files) - 1; ; start-- {
			var found int64
			offset, found, err = tail(files[start], missing)
			if err != nil {
				return 0, 0, err
			}
			missing -= found
			if missing <= 0 || start == 0 {
				break
			}
		}
	}
	// For Since, skip the files that were last written before that time.
	for start < len(files)-1 && !r.options.Since.IsZero() {
		info, err := files[start].Stat()
		if err != nil {
			return 0, 0, err
		}
		if !info.ModTime().Before(r.options.Since) {
			break
		}
		start++
		offset = 0
	}
	return start, offset, nil
}

// switchTo closes the current file, and continues with f.
func (r *reader) switchTo(f *os.File) error {
	if r.options.Lossless {
		lockForReading(f) // before the current file is unlocked
	}
	if r.file != nil {
		r.file.Close()
	}
	r.partialEntry = r.partialEntry[:0]
	st, err := f.Stat()
	if err != nil {
		f.Close()
		r.file = nil
		return err
	}
	r.file, r.fileInfo = f, st
	if r.in == nil {
		r.in = bufio.NewReaderSize(nil, 64<<10)
	}
	r.in.Reset(f)
	return nil
}

// open opens a consistent set of the log's files, oldest first.
func (r *reader) open() ([]*os.File, error) {
	for {
		before, err := r.statNewest()
		if err != nil {
			return nil, err
		}
		var files []*os.File
		names, err := fileNames(r.dir.FS(), r.name)
		for _, name := range names {
			f, e := r.dir.Open(name)
			if errors.Is(e, fs.ErrNotExist) {
				continue
			}
			if e != nil {
				err = e
				break
			}
			files = append(files, f)
		}
		after, e := r.statNewest()
		err = errors.Join(err, e)
		if err == nil && sameFile(before, after) {
			return files, nil
		}
		for _, f := range files {
			f.Close()
		}
		if err != nil {
			return nil, err
		}
		// The log was rotated meanwhile, so try again.
	}
}

// statNewest returns nil during a rotation and after the log's removal.
func (r *reader) statNewest() (fs.FileInfo, error) {
	st, err := r.dir.Stat(r.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return st, err
}

func sameFile(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b)
}

// fileNames returns the existing files of a log in dir, oldest first.
func fileNames(dir fs.FS, log string) ([]string, error) {
	entries, err := fs.ReadDir(dir, ".")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var files []string
	current := false
	for _, e := range entries { // sorted
		switch name := e.Name(); {
		case name == log:
			current = true
		case strings.HasPrefix(name, log+"."):
			files = append(files, name)
		}
	}
	if current {
		files = append(files, log)
	}
	return files, nil
}

// openNext opens the file after the current one. It returns nil if there is none.
func (r *reader) openNext() (*os.File, error) {
	st, err := r.statNewest()
	if err != nil {
		return nil, err
	}
	if st == nil || os.SameFile(st, r.fileInfo) {
		return nil, nil
	}
	files, err := r.open()
	if err != nil {
		return nil, err
	}
	// If rotation has deleted the current file, continue with the oldest.
	next := 0
	for i, f := range files {
		if st, e := f.Stat(); e == nil && os.SameFile(st, r.fileInfo) {
			next = i + 1
		}
	}
	incomplete := next == 0 && r.options.Lossless
	var found *os.File
	for i, f := range files {
		if i == next && !incomplete {
			found = f
			continue
		}
		f.Close()
	}
	if incomplete {
		return nil, ErrIncomplete
	}
	return found, nil
}

// tail finds where the last n lines of f begin, and how many there are of them.
func tail(f *os.File, n int64) (offset, found int64, err error) {
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil || n == 0 {
		return end, 0, err
	}
	buf := make([]byte, 32<<10)
	for pos := end; pos > 0; {
		size := min(pos, int64(len(buf)))
		pos -= size
		if _, err := f.ReadAt(buf[:size], pos); err != nil {
			return 0, 0, err
		}
		for i := size - 1; i >= 0; i-- {
			if buf[i] != '\n' || pos+i == end-1 { // no line begins after the final newline
				continue
			}
			found++
			if found == n {
				return pos + i + 1, found, nil
			}
		}
	}
	if end > 0 {
		found++ // the first line, which follows no newline
	}
	return 0, found, nil
}

// drain writes every entry up to the end of the file.
func (r *reader) drain(ctx context.Context) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		piece, err := r.in.ReadSlice('\n')
		switch {
		case err == nil && len(r.partialEntry) == 0:
			err = r.writeEntry(piece)
		case err == nil:
			r.partialEntry = append(r.partialEntry, piece...)
			err = r.writeEntry(r.partialEntry)
			r.partialEntry = r.partialEntry[:0]
		case errors.Is(err, io.EOF) || errors.Is(err, bufio.ErrBufferFull):
			r.partialEntry = append(r.partialEntry, piece...)
			if errors.Is(err, io.EOF) {
				return nil
			}
			err = nil
		}
		if err != nil {
			return err
		}
	}
}

// writeEntry writes a line "TIME STREAM TAG TEXT" if the options select it. It skips malformed lines.
func (r *reader) writeEntry(line []byte) error {
	stamp, rest, _ := bytes.Cut(line, []byte{' '})
	stream, rest, _ := bytes.Cut(rest, []byte{' '})
	tag, text, ok := bytes.Cut(rest, []byte{' '})
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if !ok || err != nil {
		return nil
	}
	otherStream := r.options.Stream != "" && r.options.Stream != string(stream)
	if at.Before(r.options.Since) || otherStream {
		return nil
	}
	if r.atLineStart && r.options.Timestamps {
		if err := r.write(append(at.AppendFormat(nil, "2006-01-02T15:04:05.000000000Z07:00"), ' ')); err != nil {
			return err
		}
	}
	r.atLineStart = true
	if len(tag) > 0 && tag[0] == 'P' { // a partial line, which the next entry continues
		text = bytes.TrimSuffix(text, []byte{'\n'})
		r.atLineStart = false
	}
	return r.write(text)
}

func (r *reader) write(b []byte) error {
	if int64(len(b)) > r.bytesLeft {
		b = b[:r.bytesLeft]
	}
	r.bytesLeft -= int64(len(b))
	if _, err := r.w.Write(b); err != nil {
		return err
	}
	if r.bytesLeft == 0 {
		return errLimit
	}
	return nil
}

func (r *reader) flush() error {
	if err := r.w.Flush(); err != nil {
		return err
	}
	if r.flusher != nil {
		r.flusher.Flush()
	}
	return nil
}

// Remove removes one attempt's log with its rotated parts. A log that is not
// there is no error.
func Remove(path string) error {
	dir := filepath.Dir(path)
	files, err := fileNames(os.DirFS(dir), filepath.Base(path))
	if err != nil {
		return err
	}
	var errs []error
	for _, f := range slices.Backward(files) {
		if err := os.Remove(filepath.Join(dir, f)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// RemovePod removes all logs of a pod. dir contains the pods' directories, named NAMESPACE_NAME_UID.
func RemovePod(dir, uid string) error {
	all, err := Of(dir, uid)
	errs := []error{err}
	for _, path := range all {
		errs = append(errs, os.RemoveAll(path))
	}
	return errors.Join(errs...)
}

// Of returns the log directories of a pod in dir.
func Of(dir, uid string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all []string
	for _, e := range entries {
		if UID(e.Name()) == uid && uid != "" {
			all = append(all, filepath.Join(dir, e.Name()))
		}
	}
	return all, nil
}

// Pods lists the UIDs of the pods that have logs in dir.
func Pods(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var uids []string
	for _, e := range entries {
		if uid := UID(e.Name()); uid != "" {
			uids = append(uids, uid)
		}
	}
	return uids, nil
}

// UID returns the pod UID in the name of a log directory, or "" for any other name.
func UID(name string) string {
	parts := strings.Split(name, "_")
	if len(parts) != 3 {
		return ""
	}
	return parts[2]
}
