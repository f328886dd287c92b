package upgrade

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/cmd/internal/spool"
	"github.com/troupe-sh/troupe/deploy/signature"
	"github.com/troupe-sh/troupe/messages"
)

const (
	checksumsFile   = signature.ChecksumsFile
	maxChecksums    = 1 << 20
	maxArchive      = 2 << 30
	downloadStalled = time.Minute
)

// commitVersion matches the end of a release's version between tags.
var commitVersion = regexp.MustCompile(`^(?:0~\d+|.*\+\d+)\.([0-9a-f]{7,})$`)

// release is a directory or a base URL with the files of "make dist".
type release struct {
	source   string
	base     *url.URL // nil for a directory
	version  string
	signed   *messages.SignedChecksums // without the signature before release.verify
	files    map[string]bool
	archives map[string]*archive // by architecture
	opened   []io.Closer         // the archives' files
}

// archive holds a node's programs for one architecture.
type archive struct {
	name, checksum string
	content        *io.SectionReader // verified; nil before release.fetch
}

func openRelease(ctx context.Context, source string) (*release, error) {
	r := &release{source: source, files: map[string]bool{}, archives: map[string]*archive{}}
	if strings.HasPrefix(source, "http://") || strings.HasPrefix(source, "https://") {
		base, err := url.Parse(source)
		if err != nil {
			return nil, fmt.Errorf("the release's URL is invalid: %w", errors.Unwrap(err))
		}
		r.base, r.source = base, base.Redacted()
	} else if info, err := os.Stat(source); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s is a file: specify the directory that holds it and %s", source, checksumsFile)
	}
	checksums, err := r.read(ctx, checksumsFile, maxChecksums)
	if err != nil {
		return nil, fmt.Errorf("%w; specify a directory or base URL with the files of \"make dist\"", err)
	}
	r.signed = &messages.SignedChecksums{Checksums: checksums}
	return r, r.parseChecksums(checksums)
}

// read returns at most limit bytes of a file.
func (r *release) read(ctx context.Context, name string, limit int64) ([]byte, error) {
	body, err := r.open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	content, err := io.ReadAll(io.LimitReader(body, limit))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.location(name), err)
	}
	return content, nil
}

func (r *release) parseChecksums(checksums []byte) error {
	for _, e := range signature.Entries(checksums) {
		r.files[e.File] = true
		if e.Version == "" {
			continue
		}
		if r.version != "" && r.version != e.Version {
			return fmt.Errorf("%s lists the versions %s and %s: keep one release in each directory", r.location(checksumsFile), r.version, e.Version)
		}
		r.version = e.Version
		r.archives[e.Architecture] = &archive{name: e.File, checksum: e.Checksum}
	}
	if r.version == "" {
		return fmt.Errorf("%s lists no file troupe_VERSION_linux_ARCH.tar.gz: specify a release that \"make dist\" has built with the formats archive and installer", r.location(checksumsFile))
	}
	return nil
}

// location returns the path or URL of a file, without a password.
func (r *release) location(name string) string {
	if r.base != nil {
		return r.base.JoinPath(name).Redacted()
	}
	return filepath.Join(r.source, name)
}

func (r *release) open(ctx context.Context, name string) (io.ReadCloser, error) {
	if r.base == nil {
		return os.Open(r.location(name))
	}
	ctx, body := watchReads(ctx, downloadStalled)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.base.JoinPath(name).String(), nil)
	if err != nil {
		return nil, errors.Join(err, body.Close())
	}
	request.Header.Set("Accept-Encoding", "identity") // or a server's Content-Encoding would have the archive unpacked
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, errors.Join(err, body.Close())
	}
	body.body = response.Body
	if response.StatusCode != http.StatusOK {
		return nil, errors.Join(fmt.Errorf("get %s: %s", r.location(name), response.Status), body.Close())
	}
	return body, nil
}

// fetch verifies an archive, and first downloads it if the release is at a URL.
func (r *release) fetch(ctx context.Context, a *archive, guard spaceGuard) (err error) {
	if a.content != nil {
		return nil
	}
	from, err := r.open(ctx, a.name)
	if err != nil {
		return err
	}
	r.opened = append(r.opened, from)
	hash := sha256.New()
	to := io.Writer(hash)
	stored, isFile := from.(io.ReaderAt)
	if !isFile {
		download, err := spool.Create("troupe-upgrade-")
		if err != nil {
			return err
		}
		r.opened = append(r.opened, download)
		to, stored = io.MultiWriter(guard(download.Dir), hash, download), download
	}
	size, err := io.Copy(to, io.LimitReader(from, maxArchive+1))
	switch {
	case err != nil:
		return fmt.Errorf("read %s: %w", r.location(a.name), err)
	case size > maxArchive:
		return fmt.Errorf("%s is larger than %d GiB, so it is not a release", r.location(a.name), maxArchive>>30)
	case hex.EncodeToString(hash.Sum(nil)) != a.checksum:
		return fmt.Errorf("%s does not match its checksum in %s, so no node was changed: copy or download the release again", r.location(a.name), checksumsFile)
	}
	a.content = io.NewSectionReader(stored, 0, size)
	return nil
}

func (r *release) close() {
	for _, f := range r.opened {
		f.Close()
	}
}

// isVersion reports whether programs of this release report the version. A release between tags
// has the commit's short hash in its version, and its programs have Go's pseudo-version.
func (r *release) isVersion(reported string) bool {
	if commit := commitVersion.FindStringSubmatch(r.version); commit != nil && reported != "v"+r.version {
		hash := reported[strings.LastIndex(reported, "-")+1:] // a pseudo-version ends in 12 digits of the hash
		return len(hash) == 12 && (strings.HasPrefix(hash, commit[1]) || strings.HasPrefix(commit[1], hash))
	}
	return reported == "v"+r.version
}
