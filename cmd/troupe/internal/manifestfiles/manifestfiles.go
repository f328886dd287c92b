// Package manifestfiles reads the files that -f names. Unlike kubectl's
// builder, it refuses text that would be misread, and keeps the text so that it can be parsed again.
package manifestfiles

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/cli-runtime/pkg/resource"
)

// Stdin is kubectl's name for standard input.
const Stdin = "STDIN"

// downloadAttempts is kubectl's number of requests for a URL.
const downloadAttempts = 3

// File is the content of a file, a pipe or a URL.
type File struct {
	Name string
	Text []byte // without a byte order mark
	Err  error  // why none of its objects can be used
}

// AddTo adds f to the input of a builder, which then also reports f.Err.
func (f File) AddTo(b *resource.Builder) *resource.Builder {
	if f.Err != nil {
		return b.Stream(failingReader{f.Err}, f.Name)
	}
	return b.Stream(bytes.NewReader(f.Text), f.Name)
}

type failingReader struct{ err error }

// Read implements [io.Reader].
func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

// Read returns the files that options name, in kubectl's order. rest is for the builder's FilenameParam: it has a
// kustomization, and the names that lead to no file, for which the builder has the errors.
func Read(ctx context.Context, options resource.FilenameOptions, stdin io.Reader) (files []File, rest resource.FilenameOptions) {
	if options.Kustomize != "" {
		return nil, options
	}
	rest.Recursive = options.Recursive
	add := func(name string, text []byte, err error) {
		if err == nil {
			text, err = decode(text)
		}
		files = append(files, File{name, text, err})
	}
	for _, name := range options.Filenames {
		switch {
		case name == "-":
			text, err := io.ReadAll(stdin)
			add(Stdin, text, err)
		case strings.HasPrefix(name, "http://"), strings.HasPrefix(name, "https://"):
			text, err := download(ctx, name)
			add(name, text, err)
		default:
			paths := expand(name, options.Recursive)
			if len(paths) == 0 && len(files) == 0 { // the builder refuses a directory without manifests only as its first input
				return nil, options
			}
			if len(paths) == 0 {
				rest.Filenames = append(rest.Filenames, name)
			}
			for _, path := range paths {
				text, err := os.ReadFile(path)
				add(path, text, err)
			}
		}
	}
	return files, rest
}

// expand returns the files of a path or a pattern, or nil after any error.
func expand(name string, recursive bool) (paths []string) {
	matches := []string{name}
	if _, err := os.Stat(name); err != nil {
		matches, _ = filepath.Glob(name)
	}
	for _, match := range matches {
		visitors, err := resource.ExpandPathsToFileVisitors(nil, match, recursive, resource.FileExtensions, nil)
		if err != nil {
			return nil
		}
		for _, v := range visitors {
			paths = append(paths, v.(*resource.FileVisitor).Path)
		}
	}
	return paths
}

func download(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		text, transient, err := get(request)
		if !transient || attempt == downloadAttempts {
			return text, err
		}
		time.Sleep(time.Second)
	}
}

func get(request *http.Request) (text []byte, transient bool, err error) {
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, true, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, response.StatusCode >= http.StatusInternalServerError, fmt.Errorf("unable to read URL %q, server reported %s, status code=%d", request.URL, response.Status, response.StatusCode)
	}
	text, err = io.ReadAll(response.Body)
	return text, err != nil, err
}
