package manifestfiles

import (
	"fmt"
	"io"
	"os"
)

// Verify returns an error for the first file that kubectl would misread. It is for commands that open the files
// themselves, so it skips URLs and pipes, which may be readable only once. It does check standard input, and
// replaces os.Stdin with a copy.
func Verify(names []string, recursive bool) error {
	for _, name := range names {
		if name == "-" {
			if err := verifyStdin(); err != nil {
				return fmt.Errorf("error parsing %s: %w", Stdin, err)
			}
			continue
		}
		for _, path := range expand(name, recursive) {
			if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
				continue
			}
			text, _ := os.ReadFile(path) // the command reports an unreadable file
			if _, err := decode(text); err != nil {
				return fmt.Errorf("error parsing %s: %w", path, err)
			}
		}
	}
	return nil
}

func verifyStdin() error {
	text, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	if _, err := decode(text); err != nil {
		return err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	os.Stdin = r // kubectl's builder ignores the command's streams
	go func() {
		defer w.Close()
		_, _ = w.Write(text) // fails only if the command has stopped reading
	}()
	return nil
}
