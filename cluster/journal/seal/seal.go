// Package seal implements encryption at rest. It encrypts Secrets before they enter the
// journal, so that the log, snapshots and history contain no plaintext values. It also
// encrypts other sensitive data on a server's disk.
package seal

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Sealer seals the values of the resource "secrets"; others pass through it.
// A sealed value is a version byte, the id of its key, and AES-256-GCM's nonce
// and text, which is bound to the object's key: it opens under no other name.
type Sealer struct {
	current string // the id of the key that seals
	keys    map[string]cipher.AEAD
}

const (
	version   = 1
	idSize    = 4
	keySize   = 32
	resource  = "secrets"
	separator = " "
)

// Load reads the key file, and makes it (mode 0600) if there is none. It has a
// line for each key, its id and the key in hexadecimal: the first one seals,
// all of them open. So a key is rotated by a new first line.
func Load(path string) (*Sealer, error) {
	s, err := Read(path)
	if !errors.Is(err, os.ErrNotExist) {
		return s, err
	}
	if err := create(path); err != nil {
		return nil, fmt.Errorf("create encryption key %s: %w", path, err)
	}
	return Read(path)
}

// ErrExposed reports a key file that other users can read.
var ErrExposed = errors.New("the file is accessible to other users")

// Read is [Load] for a file that must exist.
func Read(path string) (*Sealer, error) {
	s, err := load(path)
	if err != nil {
		return nil, fmt.Errorf("read encryption keys %s: %w", path, err)
	}
	return s, nil
}

func load(path string) (*Sealer, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return nil, fmt.Errorf("%w (mode %04o): run chmod 600 on it", ErrExposed, mode)
	}
	return Parse(f)
}

// Parse reads the text of a key file.
func Parse(r io.Reader) (*Sealer, error) {
	s := &Sealer{keys: make(map[string]cipher.AEAD)}
	lines := bufio.NewScanner(r)
	for number := 1; lines.Scan(); number++ {
		idText, keyText, _ := strings.Cut(lines.Text(), separator)
		id, err := hex.DecodeString(idText)
		if err != nil || len(id) != idSize {
			return nil, fmt.Errorf("line %d does not begin with a key ID", number)
		}
		key, err := hex.DecodeString(keyText)
		if err != nil || len(key) != keySize {
			return nil, fmt.Errorf("line %d has no key of %d bytes", number, keySize)
		}
		block, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, err
		}
		if s.keys[string(id)] != nil {
			return nil, fmt.Errorf("line %d has a duplicate key ID", number)
		}
		s.keys[string(id)] = aead
		if number == 1 {
			s.current = string(id)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	if s.current == "" {
		return nil, errors.New("the file contains no key")
	}
	return s, nil
}

// Export returns the key file's text, for a server that joins.
func Export(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err == nil {
		_, err = Parse(bytes.NewReader(text))
	}
	if err != nil {
		return nil, fmt.Errorf("read encryption keys %s: %w", path, err)
	}
	return text, nil
}

// Import makes a key file of the text that another server exported. One that
// is there must be the same: its keys open what is on this disk.
func Import(path string, text []byte) error {
	if _, err := Parse(bytes.NewReader(text)); err != nil {
		return fmt.Errorf("invalid encryption keys for %s: %w", path, err)
	}
	if err := write(path, text); err != nil {
		return fmt.Errorf("write encryption keys %s: %w", path, err)
	}
	there, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !bytes.Equal(there, text) {
		return fmt.Errorf("the encryption keys in %s differ from the cluster's, so this node has data of its own: reset it with \"troupe down --purge\"", path)
	}
	return nil
}

func create(path string) error {
	random := make([]byte, idSize+keySize)
	rand.Read(random) // never fails
	return write(path, fmt.Appendf(nil, "%x%s%x\n", random[:idSize], separator, random[idSize:]))
}

// write makes a file that is whole whenever it can be seen; one that is there
// already stays as it is.
func write(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".new-*") // 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(text)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), path); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Seal returns what the journal keeps of plain.
func (s *Sealer) Seal(key api.Key, plain []byte) []byte {
	if key.Resource != resource {
		return plain
	}
	return s.seal(plain, bound(key))
}

// SealFile returns what a server's disk keeps of plain in the file of that
// name, under which alone it opens.
func (s *Sealer) SealFile(name string, plain []byte) []byte { return s.seal(plain, file(name)) }

// OpenFile returns what was sealed for the file of that name.
func (s *Sealer) OpenFile(name string, sealed []byte) ([]byte, error) {
	return s.open(name, sealed, file(name))
}

// Current tells whether sealed was sealed with the key that seals now.
func (s *Sealer) Current(sealed []byte) bool {
	return bytes.HasPrefix(sealed, append([]byte{version}, s.current...))
}

func (s *Sealer) seal(plain, bound []byte) []byte {
	sealed := append([]byte{version}, s.current...)
	return s.keys[s.current].Seal(sealed, nil, plain, bound)
}

// Open returns what was sealed under key.
func (s *Sealer) Open(key api.Key, sealed []byte) ([]byte, error) {
	if key.Resource != resource {
		return sealed, nil
	}
	return s.open(key.String(), sealed, bound(key))
}

func (s *Sealer) open(name string, sealed, bound []byte) ([]byte, error) {
	if len(sealed) < 1+idSize || sealed[0] != version {
		return nil, fmt.Errorf("decrypt %s: unknown encryption format", name)
	}
	id, text := sealed[1:1+idSize], sealed[1+idSize:]
	aead := s.keys[string(id)]
	if aead == nil {
		return nil, fmt.Errorf("decrypt %s: it is encrypted with key %x, which is not in the key file: restore the original key file", name, id)
	}
	plain, err := aead.Open(nil, nil, text, bound)
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", name, err)
	}
	return plain, nil
}

// Decoder opens values before decode sees them.
func (s *Sealer) Decoder(decode journal.Decoder) journal.Decoder {
	return func(key api.Key, value []byte, seq uint64) (api.Object, error) {
		plain, err := s.Open(key, value)
		if err != nil {
			return nil, err
		}
		return decode(key, plain, seq)
	}
}

// file is a file's name as additional data; no object's key begins so.
func file(name string) []byte { return append([]byte{0}, name...) }

// bound is key as additional data.
func bound(key api.Key) []byte {
	return bytes.Join([][]byte{[]byte(key.Resource), []byte(key.Namespace), []byte(key.Name)}, []byte{0})
}
