package daemon

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// Any input must get valid responses or a closed connection. The server is that of the keeper, the process that
// collects container logs, and reads one JSON request per line. The final "stop" ends the connection.
func FuzzRequests(f *testing.F) {
	f.Add([]byte(`{"op":"ping"}` + "\n" + `{"op":"drain","containerID":"x"}` + "\n{\n\n"))
	f.Add([]byte(`{"op":"follow","log":{"containerID":"../x","path":"relative","stdout":"/x"}}` + "\n"))
	f.Add([]byte(`{"op":"stop"}` + "\n" + `{"op":"list"}` + "\n"))
	f.Fuzz(func(t *testing.T, input []byte) {
		for line := range bytes.Lines(input) {
			var q keeper.Request
			if json.Unmarshal(line, &q) == nil && q.Log != nil && q.Log.Check() == nil {
				return // a valid request would write to an arbitrary path
			}
		}
		s := &server{
			dir: t.TempDir(), log: slog.New(slog.DiscardHandler), disk: &logDisk{buffers: newBufferPool(1)}, stop: func() {}, containers: map[string]*container{},
			sockets: &sockets{}, guard: newGuard(slog.New(slog.DiscardHandler), func() {}),
		}
		client, served := pair(t)
		_ = client.SetDeadline(time.Now().Add(time.Minute))
		ended := make(chan struct{})
		go func() {
			s.serve(t.Context(), newReceiver(served))
			close(ended)
		}()
		go func() {
			_, _ = client.Write(input)
			_, _ = io.WriteString(client, "\n"+`{"op":"stop"}`+"\n") // fails if the server has closed the connection
		}()
		for responses := bufio.NewScanner(client); responses.Scan(); {
			var a keeper.Response
			if err := json.Unmarshal(responses.Bytes(), &a); err != nil || a.Version != keeper.Version {
				t.Errorf("invalid response %q: %v", responses.Bytes(), err)
			}
		}
		_ = client.Close()
		<-ended
	})
}

// pair returns the two ends of a socket pair.
func pair(t *testing.T) (a, b *net.UnixConn) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	var ends [2]*net.UnixConn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "end")
		c, err := net.FileConn(f)
		f.Close()
		if err != nil {
			t.Fatal(err)
		}
		ends[i] = c.(*net.UnixConn)
	}
	return ends[0], ends[1]
}
