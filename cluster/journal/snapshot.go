package journal

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"unique"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/messages"
)

// A snapshot is snapshotMagic followed by length-prefixed frames, in the order that
// messages.SnapshotFrame documents.
const snapshotMagic = "troupe journal snapshot 1\n"

// frameLimit exceeds the size of any entry.
const frameLimit = EntryLimit + 1<<20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Encode writes a snapshot of s. The encoding is deterministic.
// After the header come the objects, each resource's watch history (a Past frame and its changes), the
// recent commands, the chunks of an unfinished restore, and a checksum.
func (s *State) Encode(w io.Writer) error {
	e := &encoder{w: bufio.NewWriterSize(w, 64<<10)}
	e.write([]byte(snapshotMagic))
	e.writeFrame(&messages.SnapshotFrame{Frame: &messages.SnapshotFrame_Header{Header: &messages.SnapshotHeader{
		Incarnation: s.incarnation, Sequence: s.seq, Time: toTimestamp(s.maxEntryTime), Term: s.term,
	}}})
	object := &messages.SnapshotRecord{Key: &messages.ObjectKey{}} // reused for every object
	frame := &messages.SnapshotFrame{Frame: &messages.SnapshotFrame_Object{Object: object}}
	for r := range s.All() {
		fillRecord(object, r)
		e.writeFrame(frame)
	}
	for history := range s.histories.all {
		authors := authorTable{}
		numbers := make([]uint32, history.changes.length)
		for i := range numbers {
			if a, known := history.changes.at(i).Author(); known {
				a.Trace = "" // traces are not continued from a snapshot
				numbers[i] = authors.intern(&a)
			}
		}
		e.writeFrame(&messages.SnapshotFrame{Frame: &messages.SnapshotFrame_Past{Past: &messages.SnapshotPast{
			Resource: history.resource, Floor: history.compactedSeq, Authors: authors.all,
		}}})
		for i := 0; i < history.changes.length && e.err == nil; i++ {
			change := toChange(s, history, history.changes.at(i))
			change.Author = numbers[i]
			e.writeFrame(&messages.SnapshotFrame{Frame: &messages.SnapshotFrame_Change{Change: change}})
		}
		if e.err != nil {
			break
		}
	}
	for i := 0; i < s.commandsByAge.length && e.err == nil; i++ {
		c := s.commandsByAge.at(i)
		e.writeFrame(&messages.SnapshotFrame{Frame: &messages.SnapshotFrame_Command{Command: &messages.SnapshotCommand{
			Id: c.id, Result: c.result, Time: toTimestamp(c.time),
		}}})
	}
	for _, part := range s.restoreParts {
		e.writeFrame(&messages.SnapshotFrame{Frame: &messages.SnapshotFrame_Restore{Restore: toRestore(part)}})
	}
	e.end()
	if e.err == nil {
		e.err = e.w.Flush()
	}
	if e.err != nil {
		return fmt.Errorf("write snapshot: %w", e.err)
	}
	return nil
}

// toChange encodes a history event so that each object version is stored once: a current version in
// its object frame, a superseded one in the event that created it, and one that predates the history
// in the event that replaced it.
func toChange(s *State, history watchHistory, c Changed) *messages.SnapshotChange {
	m := &messages.SnapshotChange{Sequence: c.Seq}
	if c.Time != 0 {
		m.Time = toTimestamp(c.Time)
	}
	if c.Old != nil {
		if c.Old.Seq > history.compactedSeq {
			m.OldSequence = c.Old.Seq
		} else {
			m.Old = toRecord(c.Old)
		}
	}
	if c.New != nil {
		if current, ok := s.Get(c.New.Key); ok && current == c.New {
			m.Current = true
		} else {
			m.Made = toRecord(c.New)
		}
	}
	return m
}

// encoder writes frames and checksums them. After the first error it does nothing.
type encoder struct {
	w   *bufio.Writer
	buf []byte
	sum uint32
	err error
}

func (e *encoder) write(data []byte) {
	if e.err != nil {
		return
	}
	e.sum = crc32.Update(e.sum, castagnoli, data)
	_, e.err = e.w.Write(data)
}

func (e *encoder) writeFrame(m *messages.SnapshotFrame) {
	if e.err != nil {
		return
	}
	options := proto.MarshalOptions{Deterministic: true}
	e.buf = protowire.AppendVarint(e.buf[:0], uint64(options.Size(m)))
	options.UseCachedSize = true
	e.buf, e.err = options.MarshalAppend(e.buf, m)
	if e.err == nil {
		e.write(e.buf)
	}
}

func toRecord(r *Record) *messages.SnapshotRecord {
	m := &messages.SnapshotRecord{Key: &messages.ObjectKey{}}
	fillRecord(m, r)
	return m
}

func fillRecord(m *messages.SnapshotRecord, r *Record) {
	m.Key.Resource, m.Key.Namespace, m.Key.Name = r.Key.Resource, r.Key.Namespace, r.Key.Name
	m.Sequence = r.Seq
	m.Value = r.Value
	m.Index = r.Index
}

func (e *encoder) end() {
	e.writeFrame(&messages.SnapshotFrame{Frame: &messages.SnapshotFrame_End{End: &messages.SnapshotEnd{Checksum: e.sum}}})
}

// DecodeState reads what Encode wrote.
func DecodeState(r io.Reader, decode Decoder) (*State, error) {
	d := &decoder{
		r:     &checksumReader{r: bufio.NewReaderSize(r, 64<<10)},
		state: NewState(decode),
		bySeq: make(map[uint64]*Record),
	}
	if err := d.run(); err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return d.state, nil
}

type decoder struct {
	r     *checksumReader
	state *State
	bySeq map[uint64]*Record // every object version read so far

	history  *messages.SnapshotPast // header of the history being read
	authors  authors                // that history's author table
	changes  []Changed
	commands []*commandResult
}

func (d *decoder) run() error {
	magic := make([]byte, len(snapshotMagic))
	if _, err := io.ReadFull(d.r, magic); err != nil {
		return err
	}
	if string(magic) != snapshotMagic {
		return fmt.Errorf("header is %q, expected %q: not a snapshot, or written by a newer agent", magic, snapshotMagic)
	}
	first, _, err := d.readFrame()
	if err != nil {
		return err
	}
	header := first.GetHeader()
	if header == nil {
		return errors.New("missing header")
	}
	d.state.incarnation = header.GetIncarnation()
	d.state.seq = header.GetSequence()
	d.state.maxEntryTime = fromTimestamp(header.GetTime())
	d.state.term = header.GetTerm()
	objects, index := open(d.state.objects).copy(), open(d.state.index).copy()
	for {
		f, sum, err := d.readFrame()
		if err != nil {
			return err
		}
		switch f := f.GetFrame().(type) {
		case *messages.SnapshotFrame_Object:
			r, err := d.addRecord(f.Object)
			if err != nil {
				return err
			}
			key := objectKey(r.Key)
			open(objects).set(key, r)
			d.state.counts[r.Key.Resource]++
			d.state.objectBytes += r.size()
			d.state.objectSum += r.checksum()
			d.state.labelIndex.update(r.Key, nil, r.Value)
			for _, term := range r.Index {
				open(index).set(indexKey(term, key), r)
			}
		case *messages.SnapshotFrame_Past:
			d.endHistory()
			d.history = f.Past
			d.authors = readAuthors(f.Past.GetAuthors())
		case *messages.SnapshotFrame_Change:
			if err := d.addChange(f.Change); err != nil {
				return err
			}
		case *messages.SnapshotFrame_Command:
			d.commands = append(d.commands, &commandResult{
				f.Command.GetId(), f.Command.GetResult(), fromTimestamp(f.Command.GetTime()),
			})
		case *messages.SnapshotFrame_Restore:
			d.state.restoreParts = append(d.state.restoreParts, fromRestore(f.Restore))
		case *messages.SnapshotFrame_End:
			if f.End.GetChecksum() != sum {
				return fmt.Errorf("damaged: checksum is %08x, expected %08x", sum, f.End.GetChecksum())
			}
			if _, err := d.r.ReadByte(); !errors.Is(err, io.EOF) {
				return errors.New("damaged: unexpected data after the end")
			}
			d.state.objects, d.state.index = objects, index
			d.endHistory()
			d.endCommands()
			return nil
		default:
			return fmt.Errorf("unknown frame %T: written by a newer agent", f)
		}
	}
}

// readFrame returns the next frame and the checksum of all preceding bytes.
func (d *decoder) readFrame() (*messages.SnapshotFrame, uint32, error) {
	sum := d.r.sum
	var f messages.SnapshotFrame
	err := protodelim.UnmarshalOptions{MaxSize: frameLimit}.UnmarshalFrom(d.r, &f)
	if errors.Is(err, io.EOF) {
		err = fmt.Errorf("damaged: truncated: %w", io.ErrUnexpectedEOF)
	}
	return &f, sum, err
}

func (d *decoder) addRecord(m *messages.SnapshotRecord) (*Record, error) {
	r := &Record{
		Key: internKey(fromKey(m.GetKey()), nil), Seq: m.GetSequence(), Value: m.GetValue(), Index: m.GetIndex(),
		decode: d.state.decode,
	}
	if err := Check(Change{Key: r.Key, Index: r.Index}); err != nil {
		return nil, err
	}
	if r.Seq == 0 || r.Seq > d.state.seq {
		return nil, fmt.Errorf("damaged: %s has version %d, but the last change is %d", r.Key, r.Seq, d.state.seq)
	}
	d.bySeq[r.Seq] = r
	return r, nil
}

// addChange is the inverse of toChange. It appends the event to the history that is being read.
func (d *decoder) addChange(m *messages.SnapshotChange) error {
	after := d.history.GetFloor() // the history is compacted up to here
	if n := len(d.changes); n > 0 {
		after = d.changes[n-1].Seq
	}
	c := Changed{Seq: m.GetSequence()}
	if m.GetTime() != nil {
		c.Time = fromTimestamp(m.GetTime())
	}
	if a := d.authors.get(m.GetAuthor()); a != nil {
		c.author = unique.Make(*a)
	}
	if d.history == nil || c.Seq <= after || c.Seq > d.state.seq {
		return fmt.Errorf("damaged: change %d out of order", c.Seq)
	}
	var err error
	if m.GetOld() != nil {
		if c.Old, err = d.addRecord(m.GetOld()); err != nil {
			return err
		}
	} else {
		c.Old = d.bySeq[m.GetOldSequence()]
	}
	if m.GetMade() != nil {
		if c.New, err = d.addRecord(m.GetMade()); err != nil {
			return err
		}
	} else if m.GetCurrent() {
		c.New = d.bySeq[c.Seq]
	}
	expectsOld := m.GetOld() != nil || m.GetOldSequence() != 0
	expectsNew := m.GetMade() != nil || m.GetCurrent()
	oldMismatch := expectsOld != (c.Old != nil)
	newMismatch := expectsNew != (c.New != nil)
	empty := c.Old == nil && c.New == nil
	if oldMismatch || newMismatch || empty {
		return fmt.Errorf("damaged: change %d refers to a missing object", c.Seq)
	}
	d.changes = append(d.changes, c)
	return nil
}

func (d *decoder) endHistory() {
	if d.history == nil {
		return
	}
	history := watchHistory{resource: d.history.GetResource(), compactedSeq: d.history.GetFloor()}
	history.changes = push(history.changes, d.changes)
	for _, c := range d.changes {
		history.bytes += c.retainedBytes()
	}
	d.state.histories = d.state.histories.with(history)
	d.history, d.changes = nil, nil
}

func (d *decoder) endCommands() {
	commands := open(d.state.commands).copy()
	for _, c := range d.commands {
		open(commands).set(c.id, c)
	}
	d.state.commands = commands
	d.state.commandsByAge = push(d.state.commandsByAge, d.commands)
}

// checksumReader computes the CRC-32C of the bytes read from r.
type checksumReader struct {
	r   *bufio.Reader
	sum uint32
}

func (s *checksumReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum = crc32.Update(s.sum, castagnoli, p[:n])
	return n, err
}

func (s *checksumReader) ReadByte() (byte, error) {
	b, err := s.r.ReadByte()
	if err == nil {
		s.sum = crc32.Update(s.sum, castagnoli, []byte{b})
	}
	return b, err
}
