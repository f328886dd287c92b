// Package signature verifies that a release comes from a trusted publisher. The publisher signs the
// release's checksums in minisign's format, and they name each file with its version and architecture.
package signature

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"aead.dev/minisign"
)

// The files that authenticate a release.
const (
	ChecksumsFile = "SHA256SUMS"
	File          = ChecksumsFile + ".minisig"
)

// Verify returns nil if one of the keys has signed the checksums.
func (keys Keys) Verify(checksums, signature []byte) error {
	if len(signature) == 0 {
		return errors.New("the release has no " + File + ": use a release that was built with SIGNING_KEY")
	}
	signature = []byte(strings.TrimSpace(decodeText(signature)))
	var parsed minisign.Signature
	if err := parsed.UnmarshalText(signature); err != nil {
		return fmt.Errorf("%s is damaged (%w): copy or download the release again", File, err)
	}
	if !slices.ContainsFunc(keys, func(k minisign.PublicKey) bool { return k.ID() == parsed.KeyID }) {
		return fmt.Errorf("the release is signed with the unknown key %X: if you trust that key, add it to the file of --release-key", parsed.KeyID)
	}
	if !slices.ContainsFunc(keys, func(k minisign.PublicKey) bool { return minisign.Verify(k, checksums, signature) }) {
		return fmt.Errorf("%s does not match its signature: copy or download the release again", ChecksumsFile)
	}
	return nil
}

// Entry is a line of [ChecksumsFile].
type Entry struct {
	Checksum, File        string // the checksum is in lower case
	Version, Architecture string // empty unless the file is an archive of a node's programs
}

var (
	checksumLine = regexp.MustCompile(`^([0-9a-fA-F]{64}) [ *]?(?:\./)?([^/\\]+)$`)
	archiveName  = regexp.MustCompile(`^troupe_([0-9][0-9A-Za-z.+~-]*)_linux_([a-z0-9]+)\.tar\.gz$`)
)

// Entries parses [ChecksumsFile], and skips lines that do not name a file beside it.
func Entries(checksums []byte) (entries []Entry) {
	for line := range strings.Lines(decodeText(checksums)) {
		fields := checksumLine.FindStringSubmatch(strings.TrimSpace(line))
		if fields == nil {
			continue
		}
		e := Entry{Checksum: strings.ToLower(fields[1]), File: fields[2]}
		if parts := archiveName.FindStringSubmatch(e.File); parts != nil {
			e.Version, e.Architecture = parts[1], parts[2]
		}
		entries = append(entries, e)
	}
	return entries
}
