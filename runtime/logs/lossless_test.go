package logs

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// stalling is a writer that calls meanwhile during its first write.
type stalling struct {
	bytes.Buffer
	meanwhile func()
}

func (s *stalling) Write(b []byte) (int, error) {
	s.meanwhile()
	return s.Buffer.Write(b)
}

func TestLosslessReadIsCompleteOrFails(t *testing.T) {
	removeAll := func(dir string) error { return os.RemoveAll(dir) }
	for name, c := range map[string]struct {
		rotations []string
		then      func(dir string) error
		want      string
		wantErr   error
	}{
		"moved with a backlog":      {[]string{"1", "2"}, func(dir string) error { return os.Rename(dir, dir+"-moved") }, "0\n1\n2\n", nil},
		"removed without a backlog": {nil, removeAll, "0\n", nil},
		"removed with a backlog":    {[]string{"1"}, removeAll, "0\n", ErrIncomplete},
		"overtaken by rotation": {[]string{"1", "2"}, func(dir string) error {
			return errors.Join(os.Remove(dir+"/0.log.1"), os.Remove(dir+"/0.log.2"))
		}, "0\n", ErrIncomplete},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "0.log")
			put(t, path, day+"0Z stdout F 0\n")
			ended := make(chan struct{})
			out := &stalling{meanwhile: sync.OnceFunc(func() {
				for _, n := range c.rotations {
					if err := os.Rename(path, path+"."+n); err != nil {
						t.Error(err)
					}
					put(t, path, day+"0Z stdout F "+n+"\n")
				}
				if err := c.then(dir); err != nil {
					t.Error(err)
				}
				close(ended)
			})}
			err := Read(t.Context(), path, Options{Tail: -1, Follow: true, Ended: ended, Lossless: true}, out)
			if !errors.Is(err, c.wantErr) || out.String() != c.want {
				t.Errorf("got %q, %v; want %q, %v", out.String(), err, c.want, c.wantErr)
			}
		})
	}
}
