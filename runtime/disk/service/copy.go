package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/mirror"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// generationHeader carries the sender's [disk.Record.Generation], a counter that each copy increments.
const generationHeader = "Troupe-Generation"

var errRolledBack = errors.New(`the volume's data is older than its standby copy: run "troupe why pvc NAME" for the next steps`)

// CopyDisk implements [messages.DisksServer]. It sends a volume's data to another node, to move the volume or to
// update its standby copy.
func (s *Server) CopyDisk(ctx context.Context, m *messages.CopyDisk) (done *messages.Transfer, err error) {
	began := time.Now()
	end := s.copies.begin(m.Disk)
	defer func() { end(err) }()
	access := disk.Read
	if m.Mode == messages.CopyMode_COPY_MODE_FINAL {
		access = disk.ReadIdle
		s.awaitIdle(ctx, m.Disk)
	}
	err = s.config.Store.Work(ctx, m.Disk, access, func(ctx context.Context, w *disk.Work) error {
		ctx = s.progress.track(ctx, w.ID)
		defer s.progress.forget(w.ID)
		// The sender records each generation before the receiver does. It can therefore be behind only if its disk was
		// rolled back, and copying would then overwrite newer data.
		if w.Generation < m.MinGeneration {
			return errRolledBack
		}
		if err := w.SetGeneration(w.Generation + 1); err != nil {
			return err
		}
		t, err := tree.Open(w.Path)
		if err != nil {
			return err
		}
		defer t.Close()
		conn, err := s.connect(ctx, m.To, w.Generation)
		if err != nil {
			return err
		}
		sender := &mirror.Sender{Tree: t, Memory: w.Sent, Scratch: w.Scratch, Idle: access == disk.ReadIdle}
		if m.Mode == messages.CopyMode_COPY_MODE_PAUSED {
			sender.Pause = func(ctx context.Context, f func(context.Context) error) error {
				return w.Pause(ctx, m.LongestPause.AsDuration(), f)
			}
		}
		err = sender.Send(ctx, conn)
		done = &messages.Transfer{
			Moment: timestamppb.New(w.Moment), Bytes: sender.Bytes, Sent: sender.Sent, Took: durationpb.New(time.Since(began)), Paused: durationpb.New(w.Paused),
			Generation: w.Generation,
		}
		return err
	})
	return done, toStatus(err)
}

// connect opens a mirror connection to another node with an HTTP upgrade. The ticket, which that node issued,
// authorizes the request and selects the destination disk.
func (s *Server) connect(ctx context.Context, to *messages.Ticket, generation uint64) (io.ReadWriteCloser, error) {
	transport, err := s.config.To(to.GetNode())
	if err != nil {
		return nil, err
	}
	defer transport.CloseIdleConnections()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+to.GetNode()+ticketPath+to.GetSecret(), nil)
	if err != nil {
		return nil, err
	}
	r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {mirror.Protocol}, generationHeader: {strconv.FormatUint(generation, 10)}}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("node %s %w: %w", to.GetNode(), errUnavailable, err)
	}
	if conn, ok := response.Body.(io.ReadWriteCloser); ok { // the body is writable only after a successful upgrade
		return conn, nil
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusGone {
		return nil, fmt.Errorf("node %s %w for this transfer: the transfer ticket is no longer valid", to.GetNode(), errUnavailable)
	}
	why, _ := io.ReadAll(io.LimitReader(response.Body, 1024)) // a partial message is still useful
	return nil, fmt.Errorf("node %s: %s", to.GetNode(), strings.TrimSpace(string(why)))
}

// copyReceiver returns a handler that receives copies into a disk.
func (s *Server) copyReceiver(id string) http.HandlerFunc {
	return func(response http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != mirror.Protocol {
			http.Error(response, "this node uses protocol "+mirror.Protocol+": run the same Troupe version on both nodes", http.StatusUpgradeRequired)
			return
		}
		if err := s.config.Store.Work(r.Context(), id, disk.Fill, func(ctx context.Context, w *disk.Work) error {
			t, err := tree.Open(w.Path)
			if err != nil {
				return err
			}
			defer t.Close()
			generation, _ := strconv.ParseUint(r.Header.Get(generationHeader), 10, 64) // earlier releases send none
			if err := w.SetGeneration(generation); err != nil {
				return err
			}
			conn, _, err := http.NewResponseController(response).Hijack()
			if err != nil {
				return err
			}
			_, _ = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", mirror.Protocol) // if this fails, so does Receive
			if err := (mirror.Receiver{Tree: t, Scratch: w.Scratch, Version: w.Received}).Receive(ctx, conn); err != nil {
				s.config.Log.Warn("failed to receive a copy of a volume", "claim", w.Claim, "error", err)
			}
			return nil // no HTTP error can follow on a hijacked connection
		}); err != nil {
			http.Error(response, err.Error(), http.StatusConflict)
		}
	}
}
