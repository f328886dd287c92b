package seal

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
)

// A Sealer encrypts (Seal) and decrypts (Open) Secrets at rest. Each line of its key file is "ID KEY" in hex. The
// first key encrypts, and all of them decrypt.

func secret(name string) api.Key {
	return api.Key{Resource: "secrets", Namespace: "default", Name: name}
}

// mustLoad reads the key file, or creates it with a new key.
func mustLoad(t *testing.T, path string) *Sealer {
	t.Helper()
	s, err := Load(path)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSecretsDecryptAfterARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys", "sealing")
	plain := []byte("the password")
	sealed := mustLoad(t, path).Seal(secret("a"), plain)
	if bytes.Contains(sealed, plain[:4]) {
		t.Error("the ciphertext contains plaintext")
	}
	if bytes.Equal(sealed, mustLoad(t, path).Seal(secret("a"), plain)) {
		t.Error("encrypting a value twice gave the same ciphertext")
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("key file: %v, %v; want mode 0600", info.Mode(), err)
	}
	s := mustLoad(t, path)
	if opened, err := s.Open(secret("a"), sealed); err != nil || !bytes.Equal(opened, plain) {
		t.Errorf("decrypted to %q, %v; want the original value", opened, err)
	}
	// suite.Decode puts the plaintext into the annotation "value". The resource version, 7, is arbitrary.
	object, err := s.Decoder(suite.Decode)(secret("a"), sealed, 7)
	if err != nil || object.GetAnnotations()["value"] != string(plain) {
		t.Errorf("decoded to %v, %v; want the original value", object, err)
	}
	if _, err := s.Open(secret("b"), sealed); err == nil {
		t.Error("the ciphertext decrypts under another name")
	}
	for i := range sealed {
		bad := bytes.Clone(sealed)
		bad[i] ^= 1
		if _, err := s.Open(secret("a"), bad); err == nil {
			t.Errorf("the ciphertext decrypts with byte %d changed", i)
		}
	}
	for i := range sealed {
		if _, err := s.Open(secret("a"), sealed[:i]); err == nil {
			t.Errorf("the ciphertext decrypts although it is truncated to %d bytes", i)
		}
	}
}

func TestOtherResourcesPassThrough(t *testing.T) {
	s := mustLoad(t, filepath.Join(t.TempDir(), "sealing"))
	key, value := api.Key{Resource: "configmaps", Namespace: "default", Name: "a"}, []byte("plain")
	if !bytes.Equal(s.Seal(key, value), value) {
		t.Error("a ConfigMap was encrypted")
	}
	if opened, err := s.Open(key, value); err != nil || !bytes.Equal(opened, value) {
		t.Errorf("decrypted to %q, %v; want the original value", opened, err)
	}
}

func TestKeysAreRotatedByAFirstLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sealing")
	old := mustLoad(t, path).Seal(secret("a"), []byte("old"))
	line, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	fresh := fmt.Sprintf("01020304 %s\n", strings.Repeat("ab", keySize))
	if err := os.WriteFile(path, append([]byte(fresh), line...), 0o600); err != nil {
		t.Fatal(err)
	}
	s := mustLoad(t, path)
	sealed := s.Seal(secret("a"), []byte("new"))
	if !bytes.HasPrefix(sealed, []byte{version, 1, 2, 3, 4}) {
		t.Error("the ciphertext does not start with the new key's ID")
	}
	if opened, err := s.Open(secret("a"), old); err != nil || string(opened) != "old" {
		t.Errorf("a value under the old key: got %q, %v; want old", opened, err)
	}
	if err := os.WriteFile(path, []byte(fresh), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := mustLoad(t, path).Open(secret("a"), old); err == nil || !strings.Contains(err.Error(), "not in the key file") {
		t.Errorf("without its key: %v, want an error that the key is missing", err)
	}
}

func TestABadKeyFileIsRefused(t *testing.T) {
	key := strings.Repeat("ab", keySize)
	for name, c := range map[string]struct {
		text string
		mode os.FileMode
	}{
		"empty":              {"", 0o600},
		"open to others":     {"01020304 " + key + "\n", 0o644},
		"without an id":      {key + "\n", 0o600},
		"with a short key":   {"01020304 abab\n", 0o600},
		"with one id twice":  {"01020304 " + key + "\n01020304 " + key + "\n", 0o600},
		"with a broken line": {"01020304 " + key + "\nx\n", 0o600},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "sealing")
			if err := os.WriteFile(path, []byte(c.text), c.mode); err != nil {
				t.Fatal(err)
			}
			if _, err := Load(path); err == nil || !strings.Contains(err.Error(), path) {
				t.Errorf("got %v, want an error that names the file", err)
			}
		})
	}
}

func TestAFileDecryptsOnlyUnderItsName(t *testing.T) {
	s := mustLoad(t, filepath.Join(t.TempDir(), "sealing"))
	sealed := s.SealFile("ca", []byte("key"))
	if opened, err := s.OpenFile("ca", sealed); err != nil || string(opened) != "key" || !s.Current(sealed) {
		t.Errorf("decrypted to %q, %v; want the original value", opened, err)
	}
	if _, err := s.OpenFile("cb", sealed); err == nil {
		t.Error("the ciphertext decrypts under another name")
	}
	if _, err := s.Open(secret("ca"), sealed); err == nil {
		t.Error("the ciphertext decrypts as an object")
	}
	if other := mustLoad(t, filepath.Join(t.TempDir(), "sealing")); other.Current(sealed) {
		t.Error("Current is true for another key")
	}
}

func TestExportAndImportKeys(t *testing.T) {
	from, to := filepath.Join(t.TempDir(), "sealing"), filepath.Join(t.TempDir(), "keys", "sealing")
	sealed := mustLoad(t, from).Seal(secret("a"), []byte("x"))
	text, err := Export(from)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time as after a crash
		if err := Import(to, text); err != nil {
			t.Fatal(err)
		}
	}
	if opened, err := mustLoad(t, to).Open(secret("a"), sealed); err != nil || string(opened) != "x" {
		t.Errorf("decrypted to %q, %v; want the original value", opened, err)
	}
	own := filepath.Join(t.TempDir(), "sealing")
	mustLoad(t, own)
	if err := Import(own, text); err == nil || !strings.Contains(err.Error(), "data of its own") {
		t.Errorf("import over other keys: got %v, want a refusal", err)
	}
	if err := Import(filepath.Join(t.TempDir(), "x"), []byte("none\n")); err == nil {
		t.Error("an invalid key file was imported")
	}
}
