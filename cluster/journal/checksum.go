package journal

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// Checksum identifies the objects of s, their versions and the position of s. Replicas that
// applied the same entries have the same checksum. Apply maintains it incrementally.
// Servers of different releases compare it, so its definition must not change.
func (s *State) Checksum() uint64 {
	var data []byte
	for _, n := range []uint64{s.incarnation, s.seq, s.objectSum} {
		data = binary.BigEndian.AppendUint64(data, n)
	}
	return xxhash.Sum64(data)
}

// checksum is the record's term in State.objectSum; 0 for a nil record.
func (r *Record) checksum() uint64 {
	if r == nil {
		return 0
	}
	var d xxhash.Digest
	d.ResetWithSeed(r.Seq)
	for _, part := range [...]string{r.Key.Resource, sep, r.Key.Namespace, sep, r.Key.Name, sep} {
		_, _ = d.WriteString(part) // a digest never fails
	}
	_, _ = d.Write(r.Value)
	return d.Sum64()
}
