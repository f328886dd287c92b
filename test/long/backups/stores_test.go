//go:build integration && long

package backups

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// store is a backup location with a shifted clock.
type store struct {
	traffic
	location string
	network  *lab.Switch
	clock    lab.ShiftedClock
	// blobs returns the size of each file or object of a repository, by name.
	blobs           func(path string) map[string]int64
	forbidsDeletion atomic.Bool // only of a bucket
}

// newBucket serves S3 on a host of its own.
func newBucket(t *testing.T) *store {
	s := &store{network: lab.NewSwitch(t)}
	objects := s3mem.New(s3mem.WithTimeSource(&s.clock))
	must.Succeed(t, objects.CreateBucket("backups"))
	s3 := gofakes3.New(objects, gofakes3.WithTimeSource(&s.clock)).Server()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(r.URL.Path, "/backups/") + r.URL.Query().Get("prefix")
		s.observe(name, r.Method)
		if r.Method == http.MethodDelete && s.forbidsDeletion.Load() {
			http.Error(w, "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>", http.StatusForbidden)
			return
		}
		s3.ServeHTTP(w, r)
	})}
	host := lab.NewHost(t, lab.Options{Switch: s.network})
	var listener net.Listener
	must.Succeed(t, host.In(func() (err error) {
		listener, err = net.Listen("tcp", host.Addr.String()+":0")
		return err
	}))
	t.Cleanup(func() { server.Close() })
	go func() { _ = server.Serve(listener) }()
	s.location = "s3:http://" + listener.Addr().String() + "/backups"
	s.blobs = func(path string) map[string]int64 {
		sizes := map[string]int64{}
		list := must.Get(objects.ListBucket("backups", &gofakes3.Prefix{HasPrefix: true, Prefix: path + "/"}, gofakes3.ListBucketPage{}))(t)
		for _, o := range list.Contents {
			sizes[strings.TrimPrefix(o.Key, path+"/")] = o.Size
		}
		return sizes
	}
	return s
}

func newDirectory(t *testing.T) *store { return newDirectoryOfSize(t, "2G") }

// newDirectoryOfSize mounts a disk that all hosts share. Its subdirectories count as blobs without a name.
func newDirectoryOfSize(t *testing.T, size string) *store {
	s := &store{location: lab.NewDiskOfSize(t, size).Dir, network: lab.NewSwitch(t)}
	s.blobs = func(path string) map[string]int64 {
		sizes := map[string]int64{}
		must.Succeed(t, fs.WalkDir(os.DirFS(filepath.Join(s.location, path)), ".", func(name string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if entry.IsDir() {
				name = ""
			}
			if info, err := entry.Info(); err == nil { // a failing backup removes its files
				sizes[name] += info.Size()
			}
			return nil
		}))
		return sizes
	}
	s.interceptFiles(t)
	return s
}

// interceptFiles holds up each open and read on the store's disk until handleFile has seen it.
func (s *store) interceptFiles(t *testing.T) {
	fd := must.Get(unix.FanotifyInit(unix.FAN_CLASS_CONTENT|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY|unix.O_CLOEXEC))(t)
	events := os.NewFile(uintptr(fd), "fanotify")
	t.Cleanup(func() { events.Close() })
	must.Succeed(t, unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, unix.FAN_OPEN_PERM|unix.FAN_ACCESS_PERM|unix.FAN_ONDIR, unix.AT_FDCWD, s.location))
	go func() {
		for {
			var e unix.FanotifyEventMetadata
			if binary.Read(events, binary.NativeEndian, &e) != nil {
				return
			}
			go func() {
				defer unix.Close(int(e.Fd))
				if int(e.Pid) != os.Getpid() {
					s.handleFile(fmt.Sprint("/proc/self/fd/", e.Fd), e.Mask&unix.FAN_ACCESS_PERM != 0)
				}
				_ = binary.Write(events, binary.NativeEndian, unix.FanotifyResponse{Fd: e.Fd, Response: unix.FAN_ALLOW}) // the process may have been killed
			}()
		}
	}()
}

// handleFile gives an upload the store's time. The agent opens it a last time to flush it, before it renames it.
func (s *store) handleFile(link string, isRead bool) {
	path, _ := os.Readlink(link) // an empty path belongs to no repository
	name, _, isUpload := strings.Cut(strings.TrimPrefix(path, s.location+"/"), ".f-")
	name = strings.TrimSuffix(name, ".f")
	info, err := os.Stat(link)
	isCompleteUpload := isUpload && err == nil && info.Size() > 0
	switch {
	case isCompleteUpload && !isRead:
		if !info.ModTime().After(time.Now()) { // every shifted date is in the future
			_ = os.Chtimes(link, time.Time{}, s.clock.Now()) // Kopia would report the skew
		}
		s.observe(name, http.MethodPut)
	case !isRead:
		s.observe(name, http.MethodHead)
	case strings.HasSuffix(name, formatBlob):
		s.observe(name, http.MethodGet)
	}
}

// usage returns the bytes of a repository, and the number of its index blobs.
func (s *store) usage(path string) (bytes int64, indexes int64) {
	for name, size := range s.blobs(path) {
		bytes += size
		if strings.HasPrefix(name, "x") {
			indexes++
		}
	}
	return bytes, indexes
}
