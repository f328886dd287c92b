package controltest_test

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/messages"
)

// This file fakes the Disks gRPC service, through which the volume controller creates, copies and backs up disks on
// the nodes. runWithDisks in persistentvolumes_test.go uses it.

// diskNodes fakes the nodes' disks. A disk's data is a number.
type diskNodes struct {
	mu      sync.Mutex
	data    map[string]int // by NODE/ID
	full    string         // a node without free space
	backups []int
	faults  *rand.Rand // nil disables fault injection

	generations map[string]uint64 // by NODE/ID
	unfenced    bool              // a pod that is not fenced uses a disk
	unreadable  string            // a node that cannot list its disks
	keeps       []int32           // the retention of each backup

	sizes  map[string]int64 // by NODE/ID
	live   string           // NODE/ID of a disk that a pod has used
	listed []*messages.Backup

	thin map[string]bool // by NODE/ID

	requests []*messages.BackUpDisk // of all attempts

	backupError error // of each backup
	hung        bool  // backups never finish

	mustExist []bool   // for each backup, whether its repository had to exist
	states    []string // the directories of the state backups
}

// disks calls f with a node's client. An injected fault loses the response after the call has taken effect.
func (m *diskNodes) disks(node string, f func(messages.DisksClient) error) error {
	time.Sleep(50 * time.Millisecond)
	m.mu.Lock()
	defer m.mu.Unlock()
	err := f(diskNode{diskNodes: m, node: node})
	if m.faults != nil && m.faults.IntN(4) == 0 {
		return status.Error([]codes.Code{codes.Unavailable, codes.Unavailable, codes.Unknown}[m.faults.IntN(3)], "the answer is lost")
	}
	return err
}

// locked calls f while holding the fake's lock.
func (m *diskNodes) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// diskNode is the client for one node.
type diskNode struct {
	messages.DisksClient
	*diskNodes
	node string
}

func (m diskNode) MakeDisk(ctx context.Context, d *messages.Disk, _ ...grpc.CallOption) (*messages.Disk, error) {
	if m.node == m.full || ctx.Err() != nil {
		return nil, status.Error(codes.ResourceExhausted, "no room")
	}
	m.data[m.node+"/"+d.Id] += 0
	m.grow(m.node+"/"+d.Id, d.Size)
	if m.thin == nil {
		m.thin = map[string]bool{}
	}
	m.thin[m.node+"/"+d.Id] = d.Thin
	return &messages.Disk{Path: "/" + d.Id}, nil
}

func (m diskNode) has(disks ...string) error {
	for _, d := range disks {
		if _, ok := m.data[d]; !ok {
			return status.Error(codes.NotFound, d)
		}
	}
	return nil
}

func (m diskNode) GrowDisk(_ context.Context, d *messages.Disk, _ ...grpc.CallOption) (*messages.Disk, error) {
	m.grow(m.node+"/"+d.Id, d.Size)
	return &messages.Disk{Size: d.Size, Live: m.live == m.node+"/"+d.Id, Path: "/" + d.Id, Generation: new(m.generations[m.node+"/"+d.Id])}, m.has(m.node + "/" + d.Id)
}

func (m diskNode) ReserveDisk(_ context.Context, d *messages.Disk, _ ...grpc.CallOption) (*emptypb.Empty, error) {
	if m.node == m.full {
		return nil, status.Error(codes.ResourceExhausted, "no room")
	}
	delete(m.thin, m.node+"/"+d.Id)
	return &emptypb.Empty{}, m.has(m.node + "/" + d.Id)
}

func (m diskNode) TrimDisk(_ context.Context, d *messages.Disk, _ ...grpc.CallOption) (*emptypb.Empty, error) {
	return &emptypb.Empty{}, m.has(m.node + "/" + d.Id)
}

func (m diskNode) RemoveDisk(_ context.Context, d *messages.Disk, _ ...grpc.CallOption) (*emptypb.Empty, error) {
	delete(m.data, m.node+"/"+d.Id)
	return &emptypb.Empty{}, nil
}

func (m diskNode) CreateTicket(_ context.Context, t *messages.CreateTicket, _ ...grpc.CallOption) (*messages.Ticket, error) {
	return &messages.Ticket{Node: m.node, Secret: t.GetDisk()}, nil
}

// CopyDisk gives both disks the next generation, by which a rolled-back disk is detected later. A rough copy is not
// consistent, so its data is -1.
func (m diskNode) CopyDisk(ctx context.Context, c *messages.CopyDisk, _ ...grpc.CallOption) (*messages.Transfer, error) {
	from, to := m.node+"/"+c.Disk, c.To.Node+"/"+c.To.Secret
	if err := cmp.Or(ctx.Err(), m.has(from, to)); err != nil {
		return nil, err
	}
	if m.generations[from] < c.MinGeneration {
		return nil, status.Error(codes.DataLoss, "rolled back")
	}
	if m.sizes[to] < m.sizes[from] {
		return nil, status.Error(codes.ResourceExhausted, "no space left on device")
	}
	m.generations[from]++
	m.generations[to] = m.generations[from]
	if m.data[to] = m.data[from]; c.Mode == messages.CopyMode_COPY_MODE_ROUGH {
		m.data[to] = -1
	}
	return &messages.Transfer{Generation: m.generations[to]}, nil
}

func (m diskNode) backupOutcome(ctx context.Context) error {
	for m.hung && ctx.Err() == nil {
		m.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
		m.mu.Lock()
	}
	return m.backupError
}

func (m diskNode) BackUpDisk(ctx context.Context, b *messages.BackUpDisk, _ ...grpc.CallOption) (*messages.Transfer, error) {
	m.requests = append(m.requests, b)
	if err := m.backupOutcome(ctx); err != nil {
		return nil, err
	}
	m.keeps = append(m.keeps, b.Keep)
	m.mustExist = append(m.mustExist, b.To.Root.Initialized)
	m.backups = append(m.backups, m.data[m.node+"/"+b.Disk])
	return &messages.Transfer{}, nil
}

func (m diskNode) RestoreDisk(_ context.Context, r *messages.RestoreDisk, _ ...grpc.CallOption) (*messages.Transfer, error) {
	return &messages.Transfer{}, m.has(m.node + "/" + r.Disk)
}

func (m diskNode) ListDisks(context.Context, *emptypb.Empty, ...grpc.CallOption) (*messages.DiskList, error) {
	if m.node == m.unreadable {
		return nil, status.Error(codes.Unknown, "input/output error")
	}
	list := &messages.DiskList{}
	for disk := range m.data {
		if id, ok := strings.CutPrefix(disk, m.node+"/"); ok {
			list.Disks = append(list.Disks, &messages.Disk{Id: id, Size: m.sizes[disk], Thin: m.thin[disk], Live: m.live == disk, Claim: "default/data", Generation: new(m.generations[disk]), Fenced: !m.unfenced})
		}
	}
	return list, nil
}

func (m diskNode) BackUpState(ctx context.Context, b *messages.BackUpState, _ ...grpc.CallOption) (*messages.Transfer, error) {
	if m.node == m.full {
		return nil, status.Error(codes.ResourceExhausted, "no room")
	}
	if err := m.backupOutcome(ctx); err != nil {
		return nil, err
	}
	m.states = append(m.states, b.To.Root.Path)
	return &messages.Transfer{}, nil
}

func (m diskNode) ListBackups(context.Context, *messages.Repository, ...grpc.CallOption) (*messages.BackupList, error) {
	return &messages.BackupList{Backups: m.listed}, nil
}

func (m *diskNodes) grow(disk string, size int64) {
	if m.sizes == nil {
		m.sizes = map[string]int64{}
	}
	m.sizes[disk] = max(m.sizes[disk], size)
}
