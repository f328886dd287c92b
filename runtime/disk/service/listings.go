package service

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"strings"

	"golang.org/x/net/webdav"
)

// A directory's listing must be complete, or fail. If it lacked an index, the maintenance would take that index's packs
// for garbage. But the WebDAV server omits the files that it cannot read, and Kopia's client accepts a truncated response.

// causeHeader tells the agent that runs Kopia why a listing has failed.
const causeHeader = "Troupe-Cause"

// serveListing responds to a PROPFIND request.
func serveListing(files webdav.Handler, w http.ResponseWriter, r *http.Request) {
	checked := &checkedDir{FileSystem: files.FileSystem}
	files.FileSystem = checked
	files.Logger = func(_ *http.Request, err error) { checked.record(err) }
	response := &heldResponse{ResponseWriter: w, code: http.StatusOK}
	files.ServeHTTP(response, r)
	missingInListing := checked.missedAFile && r.Header.Get("Depth") == "1" // depth 0 asks for a single file
	if missingInListing && checked.err == nil {
		// The files were deleted, unless the disk was unmounted.
		checked.err = checkInRepository(r.Context(), checked.FileSystem, strings.TrimPrefix(r.URL.Path, files.Prefix))
	}
	switch {
	case checked.err != nil:
		w.Header().Set(causeHeader, checked.err.Error())
		w.WriteHeader(http.StatusFailedDependency)
	case missingInListing && response.code != http.StatusMultiStatus:
		// The maintenance removes empty subdirectories, also while another cluster lists the repository.
		w.WriteHeader(http.StatusMultiStatus)
		_, _ = io.WriteString(w, `<multistatus xmlns="DAV:"/>`) // the client has gone
	default:
		w.WriteHeader(response.code)
		_, _ = response.body.WriteTo(w) // the client has gone
	}
}

// checkInRepository fails unless dir or one of its parents has a format file. A verification serves several repositories.
func checkInRepository(ctx context.Context, files webdav.FileSystem, dir string) error {
	for dir = path.Clean("/" + dir); ; dir = path.Dir(dir) {
		if _, err := files.Stat(ctx, path.Join(dir, formatFile)); err == nil || dir == "/" {
			return err
		}
	}
}

// readWholeListing makes a proxy fail if a listing breaks off.
func readWholeListing(r *http.Response) error {
	body, err := io.ReadAll(r.Body)
	_ = r.Body.Close() // it was only read
	r.Body = io.NopCloser(bytes.NewReader(body))
	return err
}

// heldResponse is a response that is not sent yet.
type heldResponse struct {
	http.ResponseWriter
	code int
	body bytes.Buffer
}

func (h *heldResponse) WriteHeader(code int)           { h.code = code }
func (h *heldResponse) Write(data []byte) (int, error) { return h.body.Write(data) }

// checkedDir remembers a failure to read a file that exists, and whether a file was missing.
type checkedDir struct {
	webdav.FileSystem
	err         error
	missedAFile bool
}

func (d *checkedDir) record(err error) {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		d.missedAFile = true
	case errors.Is(err, fs.SkipDir): // the server's reaction to an error that is already recorded
	case err != nil:
		d.err = err
	}
}

// Stat implements [webdav.FileSystem].
func (d *checkedDir) Stat(ctx context.Context, name string) (fs.FileInfo, error) {
	info, err := d.FileSystem.Stat(ctx, name)
	d.record(err)
	return info, err
}

// OpenFile implements [webdav.FileSystem].
func (d *checkedDir) OpenFile(ctx context.Context, name string, flag int, mode os.FileMode) (webdav.File, error) {
	f, err := d.FileSystem.OpenFile(ctx, name, flag, mode)
	d.record(err)
	return checkedFile{f, d}, err
}

type checkedFile struct {
	webdav.File
	dir *checkedDir
}

// Readdir implements [webdav.File].
func (f checkedFile) Readdir(count int) ([]fs.FileInfo, error) {
	all, err := f.File.Readdir(count)
	f.dir.record(err)
	return all, err
}

// Stat implements [webdav.File].
func (f checkedFile) Stat() (fs.FileInfo, error) {
	info, err := f.File.Stat()
	f.dir.record(err)
	return blobInfo{info}, err
}

// blobInfo spares a listing from reading each file to guess its type.
type blobInfo struct{ fs.FileInfo }

// ContentType implements [webdav.ContentTyper].
func (blobInfo) ContentType(context.Context) (string, error) { return "application/octet-stream", nil }
