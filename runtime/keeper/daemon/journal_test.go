package daemon

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The journal here is a write-ahead file between a container's FIFO and its log, unrelated to the cluster's datastore.
// Log entries have the CRI format: "TIME STREAM F|P TEXT", for a full or a partial line. The keeper is the process that
// writes both files. openLog takes a path, the size at which to rotate and the number of files to keep. openJournal
// takes a path, the log's size and a function that truncates the log.

// diskState is the content of the files that survive a keeper's crash.
type diskState struct{ journal, log []byte }

// crashTest simulates a crash after each step of a stream, and checks that recovery neither loses nor
// duplicates output.
type crashTest struct {
	t    *testing.T
	dir  string
	j    *journal
	log  *logFile
	sent []byte // taken out of the FIFO so far
	n    int
}

func (s *crashTest) files() diskState {
	s.t.Helper()
	j, err := os.ReadFile(s.j.f.Name())
	if err != nil {
		s.t.Fatal(err)
	}
	l, err := os.ReadFile(s.log.path)
	if err != nil {
		s.t.Fatal(err)
	}
	return diskState{j, l}
}

// crash recovers from m as the next keeper would, and compares the resulting log with s.sent.
func (s *crashTest) crash(where string, m diskState) {
	s.t.Helper()
	s.n++
	dir := filepath.Join(s.dir, fmt.Sprint(s.n))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		s.t.Fatal(err)
	}
	jpath, lpath := filepath.Join(dir, "j"), filepath.Join(dir, "log")
	for path, b := range map[string][]byte{jpath: m.journal, lpath: m.log} {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
	log, err := openLog(lpath, 1<<30, 5)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.close()
	j, err := openJournal(jpath, log.size, log.truncate)
	if err != nil {
		s.t.Fatal(err)
	}
	defer j.close()
	for j.pending() > 0 {
		text, used := nextEntries(s.t, j, true)
		if err := j.beginWrite(log.size, int64(len(text)), used); err != nil {
			s.t.Fatal(err)
		}
		if err := log.write(text); err != nil {
			s.t.Fatal(err)
		}
		j.finishWrite()
	}
	b, err := os.ReadFile(lpath)
	if err != nil {
		s.t.Fatal(err)
	}
	var got []byte
	for line := range bytes.Lines(b) {
		parts := bytes.SplitN(line, []byte(" "), 4)
		if len(parts) != 4 {
			s.t.Fatalf("%s: torn entry %q", where, line)
		}
		if string(parts[2]) == "P" {
			parts[3] = bytes.TrimSuffix(parts[3], []byte("\n"))
		}
		got = append(got, parts[3]...)
	}
	if !bytes.Equal(got, s.sent) {
		s.t.Errorf("%s: %d bytes in the log, %d were sent", where, len(got), len(s.sent))
	}
}

// nextEntries formats the journal's pending data as log entries, and returns how many bytes that consumes. final includes an
// unfinished line.
func nextEntries(t *testing.T, j *journal, final bool) ([]byte, int64) {
	t.Helper()
	data, err := j.read(make([]byte, fillSize+2*maxLine))
	if err != nil {
		t.Fatal(err)
	}
	m := flushWholeLines
	if final {
		m = flushAtEOF
	}
	text, used := appendEntries(nil, time.Now(), "stdout", data, m)
	return text, int64(used)
}

func TestCrashBetweenAnyTwoSteps(t *testing.T) {
	dir := t.TempDir()
	var fifo [2]int
	if err := unix.Pipe2(fifo[:], unix.O_NONBLOCK); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fifo[0])
	defer unix.Close(fifo[1])
	log, err := openLog(filepath.Join(dir, "log"), 1<<30, 5)
	if err != nil {
		t.Fatal(err)
	}
	j, err := openJournal(filepath.Join(dir, "j"), 0, log.truncate)
	if err != nil {
		t.Fatal(err)
	}
	s := &crashTest{t: t, dir: dir, j: j, log: log}
	for round := range 12 {
		var send []byte
		for i := range 500 {
			send = fmt.Appendf(send, "round %d line %d %s\n", round, i, strings.Repeat("x", i%150))
		}
		send = append(send, "some words of the next"...)
		if n, err := unix.Write(fifo[1], send); err != nil || n != len(send) {
			t.Fatalf("moved %d bytes, %v; want %d", n, err, len(send))
		}
		if n, err := j.fill(fifo[0]); err != nil || int(n) != len(send) {
			t.Fatalf("moved %d bytes, %v; want %d", n, err, len(send))
		}
		s.sent = append(s.sent, send...)
		s.crash("after the splice", s.files())

		text, used := nextEntries(t, j, false)
		if err := j.beginWrite(log.size, int64(len(text)), used); err != nil {
			t.Fatal(err)
		}
		before := s.files()
		s.crash("before the write", before)
		for _, n := range []int{1, 10, len(text) / 2, len(text) - 1} {
			torn := diskState{before.journal, append(bytes.Clone(before.log), text[:n]...)}
			s.crash(fmt.Sprintf("after %d bytes of the write", n), torn)
		}
		if err := log.write(text); err != nil {
			t.Fatal(err)
		}
		s.crash("after the write", s.files())
		j.finishWrite()
		if round%3 == 0 {
			if err := j.checkpoint(); err != nil {
				t.Fatal(err)
			}
			s.crash("after a checkpoint", s.files())
		}
		if round%4 == 3 {
			s.compact()
		}
	}
}

// compact also simulates crashes within a compaction, by doing its steps on a copy.
func (s *crashTest) compact() {
	s.t.Helper()
	m := s.files()
	rest := m.journal[dataOffset+s.j.head.pos:]
	copy(m.journal[dataOffset:], rest)
	s.crash("rest copied to the front", m)

	path := filepath.Join(s.dir, "half")
	if err := os.WriteFile(path, m.journal, 0o600); err != nil {
		s.t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		s.t.Fatal(err)
	}
	half := &journal{f: f}
	defer half.close()
	// During a compaction, truncateMark is 1 + the size of the remaining data.
	if err := half.writeHeader(header{truncateMark: int64(len(rest)) + 1}); err != nil {
		s.t.Fatal(err)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		s.t.Fatal(err)
	}
	s.crash("truncation recorded", diskState{b, m.log})
	s.crash("truncated", diskState{b[:dataOffset+len(rest)], m.log})

	// The argument is a threshold: one consumed byte is enough for a compaction.
	if err := s.j.compact(1); err != nil {
		s.t.Fatal(err)
	}
	if s.j.end != int64(len(rest)) || s.j.head.pos != 0 {
		s.t.Fatalf("not compacted: %+v, end %d", s.j.head, s.j.end)
	}
	s.crash("compacted", s.files())
}

// The journal has recorded a write of "abc\n" at offset 1000, but the log is now empty. No crash explains that, so the
// write counts as done.
func TestExternallyTruncatedLogIsNotRepaired(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "j")
	j, err := openJournal(path, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := j.f.WriteAt([]byte("abc\ndef\n"), dataOffset); err != nil {
		t.Fatal(err)
	}
	j.end = 8
	// The arguments are the offset in the log, the size of the entries, and the bytes that they consume in the journal.
	if err := j.beginWrite(1000, 100, 4); err != nil {
		t.Fatal(err)
	}
	j.close()
	j, err = openJournal(path, 0, func(int64) error { t.Error("recovery truncated the log"); return nil })
	if err != nil {
		t.Fatal(err)
	}
	if got, err := j.read(make([]byte, 100)); err != nil || string(got) != "def\n" {
		t.Errorf("pending data %q, %v; want only def", got, err)
	}
}

// left is the input that stays unconsumed. A line longer than maxLine (16 KiB) is split, and timestamps are in UTC.
func TestEntries(t *testing.T) {
	now := time.Date(2026, 7, 26, 10, 11, 12, 13000, time.FixedZone("", 7200))
	const stamp = "2026-07-26T08:11:12.000013000Z stdout "
	long := strings.Repeat("l", maxLine)
	for name, c := range map[string]struct {
		data string
		mode flushMode
		want string
		left string
	}{
		"lines":                        {data: "a\nb c\n\n", want: stamp + "F a\n" + stamp + "F b c\n" + stamp + "F \n"},
		"an unfinished line waits":     {data: "a\nb", want: stamp + "F a\n", left: "b"},
		"an unfinished line ends":      {data: "a\nb", mode: flushAtEOF, want: stamp + "F a\n" + stamp + "P b\n"},
		"a terminal's line":            {data: "a\r\n\r\n", want: stamp + "F a\n" + stamp + "F \n"},
		"the longest line":             {data: long + "\n", want: stamp + "F " + long + "\n"},
		"a longer line":                {data: long + "rest\n", want: stamp + "P " + long + "\n" + stamp + "F rest\n"},
		"a longer line unfinished":     {data: long + "rest", want: stamp + "P " + long + "\n", left: "rest"},
		"as long as one can be, waits": {data: long, left: long},
		"nothing":                      {mode: flushAtEOF},
		"a client is attached":         {data: "a\r\nb\r", mode: flushAttached, want: stamp + "F a\r\n" + stamp + "P b\r\n"},
	} {
		got, used := appendEntries(nil, now, "stdout", []byte(c.data), c.mode)
		if string(got) != c.want || c.data[used:] != c.left {
			t.Errorf("%s: got %.200q with %.50q left, want %.200q with %.50q left", name, got, c.data[used:], c.want, c.left)
		}
	}
}

func FuzzEntries(f *testing.F) {
	f.Add([]byte("a\nb\r\n"), uint16(3))
	f.Fuzz(func(t *testing.T, data []byte, piece uint16) {
		// However the input is split, the log must reproduce it, except for \r before \n.
		var log, rest []byte
		for off := 0; off < len(data); {
			n := min(len(data)-off, int(piece)+1)
			rest = append(rest, data[off:off+n]...)
			off += n
			for {
				var used int
				m := flushWholeLines
				if off == len(data) {
					m = flushAtEOF
				}
				log, used = appendEntries(log[:len(log):len(log)], time.Now(), "stdout", rest, m)
				rest = rest[used:]
				if used == 0 || len(log) >= maxWriteSize {
					break
				}
			}
			if len(log) >= maxWriteSize {
				return
			}
		}
		var got []byte
		for line := range bytes.Lines(log) {
			parts := bytes.SplitN(line, []byte(" "), 4)
			if string(parts[2]) == "P" {
				parts[3] = parts[3][:len(parts[3])-1]
			}
			got = append(got, parts[3]...)
		}
		want := bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))
		if len(data) < maxLine && !bytes.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Each rotated file contains its sequence number, so reading them in order must give 0 to 6.
func TestNamesSortByAge(t *testing.T) {
	dir := t.TempDir()
	l, err := openLog(filepath.Join(dir, "0.log"), 10, 100)
	if err != nil {
		t.Fatal(err)
	}
	defer l.close()
	stamp := time.Date(2026, 7, 26, 10, 0, 0, 0, time.UTC)
	// The same second, the next, and a clock that goes back.
	for i, d := range []time.Duration{0, 0, 0, time.Second, time.Second, -time.Hour, 2 * time.Second} {
		if err := l.write(fmt.Appendf(nil, "%d", i)); err != nil {
			t.Fatal(err)
		}
		if err := l.rotate(stamp.Add(d)); err != nil {
			t.Fatal(err)
		}
	}
	files, err := l.rotated()
	if err != nil {
		t.Fatal(err)
	}
	var order string
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		order += string(b)
	}
	if order != "0123456" {
		t.Errorf("files %v hold %s; want 0123456", files, order)
	}
	if _, err := os.Stat(l.path + ".20260726-100000"); err != nil {
		t.Error(err)
	}
}
