package local

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/internal/place"
)

// Rest is the end of a service that has failed, after the time that it lived. systemd
// starts the next one a second later, whatever happened: so one that follows others
// which did not stay rests before it ends, longer and longer, until ctx does.
func (s *Systemd) Rest(ctx context.Context, d place.Dirs, lived time.Duration, failed error) {
	if s == nil {
		return
	}
	file := d.Failures()
	if failed == nil || ctx.Err() != nil {
		os.Remove(file) // whoever has it started now wants to hear at once what is wrong
		return
	}
	n := 1
	if b, err := os.ReadFile(file); err == nil && lived < againMost {
		before, _ := strconv.Atoi(strings.TrimSpace(string(b)))
		n += max(before, 0)
	}
	// Where that cannot be written, each one is the first.
	_ = os.WriteFile(file, []byte(strconv.Itoa(n)+"\n"), 0o644)
	if n == 1 {
		return
	}
	for _, name := range []string{clientSocket, namesUDP, namesTCP} {
		_ = s.Hold(ctx, name, nil) // who asks hears that there is no agent, instead of waiting
	}
	wait := mailbox.Pause(n-1, againAfter, againMost)
	_ = s.tell(nil, fmt.Sprintf("STATUS=Retrying in %s: %s", wait, strings.ReplaceAll(failed.Error(), "\n", "; ")))
	select {
	case <-ctx.Done():
		os.Remove(file)
	case <-time.After(wait):
	}
}
