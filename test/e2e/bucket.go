package e2e

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// StartBucketOn serves S3 on a host until the test ends, and returns the location of a repository.
func StartBucketOn(t *testing.T, h *lab.Host) string {
	buckets := s3mem.New()
	var listener net.Listener
	must.Succeed(t, buckets.CreateBucket("backups"), h.In(func() (err error) {
		listener, err = net.Listen("tcp", h.Addr.String()+":0")
		return err
	}))
	server := &http.Server{Handler: gofakes3.New(buckets).Server()}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { server.Close() })
	return "s3:http://" + listener.Addr().String() + "/backups/troupe"
}

// RunWithS3Keys runs a command of the manual on a lab host, and returns its standard output.
func RunWithS3Keys(t *testing.T, h *lab.Host, args ...string) string {
	t.Helper()
	switch args[0] {
	case "up":
		if out, stderr, code := h.TryUp(args[1:]...); code != 0 {
			t.Fatal(out, stderr)
		}
		return ""
	case "down":
		h.Down(args[1:]...)
		return ""
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var stderr strings.Builder
	command := h.TroupeCommand(ctx, args...)
	command.Env = append(command.Env, "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_SESSION_TOKEN=", "AWS_REGION=here")
	command.Stderr = &stderr
	out, err := command.Output()
	t.Logf("%s: troupe %s\n%s%s", h.Name, strings.Join(args, " "), &stderr, out)
	must.Succeed(t, err)
	return string(out)
}
