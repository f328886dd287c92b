package journal

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// Checksum identifies the objects of s, their versions and the position of s in the journal. Replicas that
// applied the same entries have the same checksum. Apply maintains it incrementally.
// Servers of different releases compare it, so its definition must not change.
func (s *State) Checksum() uint64 {
	var data []byte
	for _, n := range []uint64{s.incarnation, s.seq, s.objectSum} {
		data = binary.BigEndian.AppendUint64(data, n)
	}
	return xxhash.Sum64(data)
}

// checksum hashes the record's key, version and value; 0 for a nil record. State.objectSum is the sum of
// these hashes, so a write updates it without a scan.
func (r *Record) checksum() uint64 {
	if r == nil {
		return 0
	}
	var d xxhash.Digest
	d.ResetWithSeed(r.Seq)
	for _, part := range [...]string{r.Key.Resource, keySep, r.Key.Namespace, keySep, r.Key.Name, keySep} {
		_, _ = d.WriteString(part) // a digest never fails
	}
	_, _ = d.Write(r.Value)
	return d.Sum64()
}
