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

// Sealer encrypts Secrets and passes other resources through. An encrypted value is a version byte,
// the key ID, and the AES-256-GCM nonce and ciphertext. The object's key is authenticated as
// additional data, so the value cannot be decrypted under another name.
type Sealer struct {
	current string // ID of the key used for encryption
	keys    map[string]cipher.AEAD
}

const (
	version   = 1
	idSize    = 4
	keySize   = 32
	resource  = "secrets"
	separator = " "
)

// Load reads the key file, creating it with mode 0600 if it is missing. Each line has a key ID and a
// key in hexadecimal. The first key encrypts and all keys decrypt, so prepending a line rotates the
// key.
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

// Import creates the key file from another server's Export. An existing file must be identical,
// because the data on this disk depends on its keys.
func Import(path string, text []byte) error {
	if _, err := Parse(bytes.NewReader(text)); err != nil {
		return fmt.Errorf("invalid encryption keys for %s: %w", path, err)
	}
	if err := writeIfAbsent(path, text); err != nil {
		return fmt.Errorf("write encryption keys %s: %w", path, err)
	}
	existing, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !bytes.Equal(existing, text) {
		return fmt.Errorf("the encryption keys in %s differ from the cluster's, so this node has had data of its own, whose snapshots need them: move the file out of the data directory, and join again", path)
	}
	return nil
}

func create(path string) error {
	random := make([]byte, idSize+keySize)
	rand.Read(random) // never fails
	return writeIfAbsent(path, fmt.Appendf(nil, "%x%s%x\n", random[:idSize], separator, random[idSize:]))
}

// writeIfAbsent creates a file atomically. It leaves an existing file unchanged.
func writeIfAbsent(path string, text []byte) error {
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

// Seal encrypts plain if key names a Secret, and otherwise returns it unchanged.
func (s *Sealer) Seal(key api.Key, plain []byte) []byte {
	if key.Resource != resource {
		return plain
	}
	return s.encrypt(plain, objectAAD(key))
}

// SealFile encrypts a file's content. Decryption requires the same name.
func (s *Sealer) SealFile(name string, plain []byte) []byte { return s.encrypt(plain, fileAAD(name)) }

// OpenFile decrypts the result of SealFile.
func (s *Sealer) OpenFile(name string, sealed []byte) ([]byte, error) {
	return s.decrypt(name, sealed, fileAAD(name))
}

// Current reports whether sealed was encrypted with the current key.
func (s *Sealer) Current(sealed []byte) bool {
	return bytes.HasPrefix(sealed, append([]byte{version}, s.current...))
}

func (s *Sealer) encrypt(plain, aad []byte) []byte {
	sealed := append([]byte{version}, s.current...)
	return s.keys[s.current].Seal(sealed, nil, plain, aad) // the AEAD generates the nonce and prepends it
}

// Open decrypts the result of Seal.
func (s *Sealer) Open(key api.Key, sealed []byte) ([]byte, error) {
	if key.Resource != resource {
		return sealed, nil
	}
	return s.decrypt(key.String(), sealed, objectAAD(key))
}

func (s *Sealer) decrypt(name string, sealed, aad []byte) ([]byte, error) {
	if len(sealed) < 1+idSize || sealed[0] != version {
		return nil, fmt.Errorf("decrypt %s: unknown encryption format", name)
	}
	id, text := sealed[1:1+idSize], sealed[1+idSize:]
	aead := s.keys[string(id)]
	if aead == nil {
		return nil, fmt.Errorf("decrypt %s: it is encrypted with key %x, which is not in the key file: restore the original key file", name, id)
	}
	plain, err := aead.Open(nil, nil, text, aad)
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", name, err)
	}
	return plain, nil
}

// Decoder wraps decode so that values are decrypted first.
func (s *Sealer) Decoder(decode journal.Decoder) journal.Decoder {
	return func(key api.Key, value []byte, seq uint64) (api.Object, error) {
		plain, err := s.Open(key, value)
		if err != nil {
			return nil, err
		}
		return decode(key, plain, seq)
	}
}

// fileAAD returns a file's additional authenticated data. No object's starts with a zero byte.
func fileAAD(name string) []byte { return append([]byte{0}, name...) }

// objectAAD returns an object's additional authenticated data.
func objectAAD(key api.Key) []byte {
	return bytes.Join([][]byte{[]byte(key.Resource), []byte(key.Namespace), []byte(key.Name)}, []byte{0})
}
