// Command sign writes a release's SHA256SUMS.minisig. deploy/release runs it.
//
//	go run ./deploy/sign KEY [DIRECTORY]
//
// KEY is the file of a minisign secret key. Its password, if any, comes from $SIGNING_PASSWORD or
// the terminal. Without a directory, the command only checks the key, and does not prompt.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"aead.dev/minisign"
	"golang.org/x/term"

	"github.com/troupe-sh/troupe/deploy/signature"
)

const passwordVariable = "SIGNING_PASSWORD"

func main() {
	err := errors.New("usage: go run ./deploy/sign KEY [DIRECTORY]")
	switch args := os.Args[1:]; len(args) {
	case 1:
		err = checkKey(args[0])
	case 2:
		err = sign(args[0], args[1])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot sign the release:", err)
		os.Exit(1)
	}
}

func checkKey(file string) error {
	postponed := errors.New("the prompt follows the build")
	_, err := loadKey(file, func() ([]byte, error) { return nil, postponed })
	if errors.Is(err, postponed) {
		return nil
	}
	return err
}

func promptForPassword() ([]byte, error) {
	fmt.Fprint(os.Stderr, "Password of the signing key: ")
	defer fmt.Fprintln(os.Stderr)
	return term.ReadPassword(int(os.Stdin.Fd()))
}

func loadKey(file string, prompt func() ([]byte, error)) (key minisign.PrivateKey, err error) {
	encoded, err := signature.ReadKeyFile(file)
	if err != nil {
		return key, fmt.Errorf("SIGNING_KEY: %w", err)
	}
	text := []byte(encoded[0])
	if !minisign.IsEncrypted(text) {
		if key.UnmarshalText(text) != nil {
			return key, fmt.Errorf(`%s is not a minisign secret key: use the .key file of "minisign -G"`, file)
		}
		return key, nil
	}
	password, set := os.LookupEnv(passwordVariable)
	if !set {
		if !term.IsTerminal(int(os.Stdin.Fd())) {
			return key, fmt.Errorf("%s has a password: set %s, or use a terminal", file, passwordVariable)
		}
		typed, err := prompt()
		if err != nil {
			return key, err
		}
		password = string(typed)
	}
	if key, err = minisign.DecryptKey(password, text); err != nil {
		return key, fmt.Errorf("%s: the password is wrong, or the file is damaged", file)
	}
	return key, nil
}

func sign(keyFile, dir string) error {
	checksums, err := os.ReadFile(filepath.Join(dir, signature.ChecksumsFile))
	if err != nil {
		return fmt.Errorf("%w; FORMATS must include installer", err)
	}
	key, err := loadKey(keyFile, promptForPassword)
	if err != nil {
		return fmt.Errorf(`%w; "go run ./deploy/sign KEY %s" signs the release without another build`, err, dir)
	}
	hashed := minisign.NewReader(bytes.NewReader(checksums)) // minisign.Sign writes the legacy format
	if _, err := io.Copy(io.Discard, hashed); err != nil {
		return err
	}
	// Without minisign's usual timestamp, the signature is reproducible.
	signed := hashed.SignWithComments(key, "file:"+signature.ChecksumsFile+"\thashed", fmt.Sprintf("signature from key %X", key.ID()))
	if !hashed.Verify(key.Public().(minisign.PublicKey), signed) { // a key without a password has no checksum
		return fmt.Errorf("%s is damaged: restore it from a backup", keyFile)
	}
	file := filepath.Join(dir, signature.File)
	if err := os.WriteFile(file, signed, 0o644); err != nil {
		return err
	}
	fmt.Println(file)
	return nil
}
