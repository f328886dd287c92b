//go:build integration

package mirror

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// pair replicates the directory from to the directory to. A copy consists of passes, which each send the changes since
// the last. treetest.Stir changes files at random, and treetest.Describe lists all that a copy must preserve.
// Sender.Idle means that the source has no writers. Otherwise, the last pass runs inside Sender.Pause. Sender.Memory
// caches the receiver's file list.
type pair struct {
	t        *testing.T
	from, to string
	sender   Sender
	receiver Receiver
}

func newPair(t *testing.T) *pair {
	t.Helper()
	dir := treetest.Dir(t)
	open := func(name string) *tree.Tree {
		must.Succeed(t, os.Mkdir(name, 0o755))
		root, err := tree.Open(name)
		must.Succeed(t, err)
		t.Cleanup(func() { must.Succeed(t, root.Close()) })
		return root
	}
	p := &pair{t: t, from: dir + "/from", to: dir + "/to"}
	p.sender = Sender{Tree: open(p.from), Memory: &Memory{}, Scratch: tree.Scratch{Dir: dir}, Idle: true}
	p.receiver = Receiver{Tree: open(p.to), Scratch: tree.Scratch{Dir: dir}, Version: new("")}
	t.Cleanup(p.sender.Memory.Close)
	return p
}

// copy runs a copy over a connection that breaks after that many bytes.
func (p *pair) copy(bytes int64) error {
	near, far := net.Pipe()
	received := make(chan error)
	go func() {
		received <- p.receiver.Receive(p.t.Context(), struct {
			io.Reader
			io.WriteCloser
		}{io.LimitReader(far, bytes), far})
	}()
	p.sender.Sent = 0
	err := p.sender.Send(p.t.Context(), near)
	<-received
	return err
}

// unbroken is a byte limit that no copy reaches.
const unbroken = 1 << 40

func (p *pair) expectReplica(want string) {
	p.t.Helper()
	if got := treetest.Describe(p.t, p.to); got != want {
		p.t.Fatalf("the copy has\n%swant\n%s", got, want)
	}
}

// The receiver is canceled before the last pass. A lack of space must not look like a transient failure.
func TestCanceledReceiverReportsOnlyLackOfSpace(t *testing.T) {
	for cause, want := range map[error]error{tree.ErrNoRoom: tree.ErrNoRoom, context.Canceled: ErrBroken} {
		p := newPair(t)
		must.Succeed(t, p.copy(unbroken))
		before := treetest.Describe(t, p.to)
		ctx, cancel := context.WithCancelCause(t.Context())
		p.sender.Idle, p.sender.Pause = false, func(ctx context.Context, f func(context.Context) error) error {
			defer cancel(cause)
			must.Succeed(t, os.WriteFile(filepath.Join(p.from, "new"), []byte("data"), 0o600))
			return f(ctx)
		}
		near, far := net.Pipe()
		received := make(chan error)
		go func() { received <- p.receiver.Receive(ctx, far) }()
		if err := p.sender.Send(t.Context(), near); err == nil || !strings.Contains(err.Error(), want.Error()) {
			t.Errorf("%v: got %v, want %v", cause, err, want)
		}
		<-received
		p.expectReplica(before)
	}
}

// Files change during all passes but the paused one, and connections break.
// The receiver must always have the source's state at the pause of the last successful copy.
func TestCopyIsAlwaysConsistent(t *testing.T) {
	p, r := newPair(t), rand.New(rand.NewPCG(1, 2))
	must.Succeed(t, p.copy(unbroken))
	consistent, broke := treetest.Describe(t, p.from), 0
	for round := range 120 {
		stirred, atPause := make(chan struct{}), ""
		limit := []int64{unbroken, unbroken, 200 + r.Int64N(100_000)}[round%3]
		go func() {
			defer close(stirred)
			for range 30 {
				treetest.Stir(r, p.from, 1)
				_ = unix.Nanosleep(&unix.Timespec{Nsec: 1e6}, nil)
			}
		}()
		p.sender.Idle, p.sender.Pause = false, func(ctx context.Context, f func(context.Context) error) error {
			<-stirred
			atPause = treetest.Describe(t, p.from)
			defer treetest.Stir(r, p.from, 5)
			return f(ctx)
		}
		if err := p.copy(limit); err == nil {
			consistent = atPause
		} else if broke++; limit == unbroken {
			t.Fatal(err)
		}
		<-stirred
		must.Succeed(t, p.receiver.Recover())
		p.expectReplica(consistent)
	}
	if broke == 0 {
		t.Error("no connection broke")
	}
}

// The receiver crashes after applying a random part of a pass. Replaying the whole pass, even twice, must give the
// source's state.
func TestInterruptedPassCanBeReplayed(t *testing.T) {
	p, r := newPair(t), rand.New(rand.NewPCG(3, 4))
	must.Succeed(t, p.copy(unbroken))
	for range 300 {
		var log bytes.Buffer
		treetest.Stir(r, p.from, 25)
		must.Succeed(t, p.sender.runPass(t.Context(), &log))
		_, _ = applyPass(bufio.NewReader(bytes.NewReader(log.Bytes()[:r.IntN(log.Len()+1)])), p.receiver.Tree)
		for range 2 {
			must.Succeed(t, os.Mkdir(p.receiver.path(committedDir), 0o700), os.WriteFile(p.receiver.path(committedDir+"/0000"), log.Bytes(), 0o600), p.receiver.Recover())
			p.expectReplica(treetest.Describe(t, p.from))
		}
	}
}

// The file is changed through a memory mapping, where repeated writes to a page need not update its timestamps.
func TestOnlyChangedBlocksAreSent(t *testing.T) {
	p := newPair(t)
	f, err := os.Create(filepath.Join(p.from, "table"))
	must.Succeed(t, err)
	defer f.Close()
	_, err = f.Write(bytes.Repeat([]byte("row "), 1<<20))
	must.Succeed(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, 4<<20, unix.PROT_WRITE, unix.MAP_SHARED)
	must.Succeed(t, err, p.copy(unbroken))
	defer func() { must.Succeed(t, unix.Munmap(mapped)) }()
	for round := range 4 {
		if round == 3 { // simulate an agent restart
			p.sender.Memory.Close()
		}
		mapped[1<<20]++ // the same page, again and again
		if must.Succeed(t, p.copy(unbroken)); p.sender.Sent != blockSize {
			t.Errorf("round %d: sent %d bytes for one changed byte, want one block", round, p.sender.Sent)
		}
		p.expectReplica(treetest.Describe(t, p.from))
	}
	if must.Succeed(t, f.Truncate(1<<40), p.copy(unbroken)); p.sender.Sent != 0 {
		t.Errorf("%d bytes are sent for a hole", p.sender.Sent)
	}
}

// Spare is the space that the receiver must leave free. With enough space, the copy is still refused: the sender is
// neither idle nor able to pause, so the result would be inconsistent.
func TestReceiverErrorReachesTheSender(t *testing.T) {
	p := newPair(t)
	must.Succeed(t, p.copy(unbroken))
	consistent := treetest.Describe(t, p.from)
	must.Succeed(t, os.WriteFile(filepath.Join(p.from, "file"), bytes.Repeat([]byte("x"), 8<<20), 0o600))
	p.sender.Idle = false
	for want, spare := range map[string]int64{"not enough space": 1 << 40, "refusing to replace a consistent copy": 0} {
		p.receiver.Scratch.Spare = spare
		if err := p.copy(unbroken); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
		p.expectReplica(consistent)
	}
}

// LongLinks creates paths of 3,500 bytes, so 1,000 bytes per file is too little to hold them.
func TestTheSendersMemoryDoesNotGrowWithTheLengthOfPaths(t *testing.T) {
	const files = 2000
	p := newPair(t)
	treetest.LongLinks(t, p.from, files)
	before := treetest.LiveHeap()
	for range 2 { // the second copy starts from the receiver's list
		p.sender.Memory.Close()
		must.Succeed(t, p.copy(unbroken))
		if held := treetest.LiveHeap() - before; held > 1000*files || p.sender.Memory.files.entries.Len() < files {
			t.Errorf("the sender holds %d bytes for %d files", held, p.sender.Memory.files.entries.Len())
		}
	}
	if p.sender.Sent != 0 {
		t.Errorf("the second copy sent %d bytes", p.sender.Sent)
	}
}
