// Package history records the changes to the cluster's objects: the time and author of each change, and the object
// before and after it.
//
// Each server writes its own history from its replica of the journal, asynchronously and in blocks. The journal is the
// write-ahead log: changes that were not written before a crash are read from it again. A block therefore needs no
// fsync, but [Store.Sync] precedes the journal's compaction by age. Package apiserver/past serves the queries,
// and reconstructs past states for Kubernetes' handlers to read.
//
// # Format
//
// A version is the journal's sequence number, which is also an object's resourceVersion. The history is a directory of
// files that are numbered in order, such as 00000001.history. Older agents read them, so this format must not change:
//
//	file    the line "troupe history 1\n", then blocks
//	block   prefix, head, body
//	prefix  four little-endian uint32s: the length of the head, the length of the body,
//	        the CRC-32C of those 8 bytes and the head, and the CRC-32C of the body
//	head    a HistoryHead (messages/history.proto)
//	body    a HistoryBlock, compressed with zstd
//
// The head lets a query skip a block without decompressing it. It states that the block covers the versions in
// (After, UpTo], and that these two have the times Since and Until, in Unix milliseconds. Its Marks are sorted 32-bit
// FNV-1a hashes, three for each object: of its resource, of resource and namespace, and of resource, namespace and name,
// joined by zero bytes.
//
// The body has a table of keys, a table of authors, and one [messages.HistoryRecord] for each change. A record holds:
//
//   - Its key and author as indexes. Keys count from 0 and authors from 1, because 0 is an unknown author.
//   - Its version and time as differences from the previous record's, or for the first from After and Since.
//   - The new value as a delta: the first Head bytes of the previous value, then New, then its last Tail bytes.
//     A deletion sets Deleted instead.
//   - In an object's first record in a file, First and the whole previous value, if the object existed.
//
// Each file is thus self-contained: the oldest can be deleted, and damage to one does not affect the others. A value
// is the object as the journal encodes it. The values and annotations of a Secret are replaced by digests, whose key
// is never stored (secrets.go).
//
// A new file begins when the agent starts, after a failed write, and when the current file reaches a fraction of the
// size limit or of the retention period. One also begins when the clock is set back, so times never decrease within a
// file. The first head then has Until below Since, which reveals the step (steps.go).
//
// # Gaps
//
// Queries return a [Gap] for changes that they know to be missing. The heads show three kinds:
//
//   - A head's After is above the previous head's UpTo. The changes between were not recorded, or their file is damaged.
//     The head's Gap has the reason, if one is known.
//   - The ranges join, but the head has a Gap. The journal no longer had the single changes, so each record merges all
//     changes to one object, and sets Several.
//   - The Gap ends with evictionNote and the names of namespaces. The block has lost those namespaces' records.
//
// When the store opens, it cuts off an incomplete block at the end of the newest file. It keeps a file that it cannot
// read, because a newer agent may have written it. Such a file is deleted when it expires, or before any other if the
// files exceed the size limit.
//
// # Retention
//
// A file expires when the agent has run for [Limits.Age] since writing it. Its modification time stores that age; see
// [wallclock.FileAges]. If the files exceed [Limits.Bytes], a large namespace is evicted from the oldest file that has
// it, or else the oldest file is deleted (evict.go). A full disk also deletes the oldest files.
//
// # Reading the past
//
// There are no snapshots. [Store.Past] gives each object the result of its last change up to the requested time, or
// else the value that its first later change replaced. An object without recorded changes was then as it is now.
package history
