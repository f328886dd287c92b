package main

import (
	"context"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// startEngine serves the disk. Once this process has exited, every read and write of the disk fails.
func startEngine(n node) error {
	image, err := os.OpenFile(filepath.Join(sharedDir, "image"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	_ = syscall.Unmount(n.exportDir(), syscall.MNT_DETACH) // left by a previous run
	if err := os.MkdirAll(n.exportDir(), 0o750); err != nil {
		return err
	}
	root := &fs.Inode{}
	_, err = fs.Mount(n.exportDir(), root, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMountStrict: true, AllowOther: true},
		OnAdd: func(ctx context.Context) {
			root.AddChild("disk", root.NewPersistentInode(ctx, &disk{image: image}, fs.StableAttr{}), false)
		},
	})
	return err
}

type disk struct {
	fs.Inode
	image *os.File
}

// Getattr implements [fs.NodeGetattrer].
func (d *disk) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	var stat syscall.Stat_t
	err := syscall.Fstat(int(d.image.Fd()), &stat)
	out.FromStat(&stat)
	return fs.ToErrno(err)
}

// Open implements [fs.NodeOpener]. Each open drops the kernel's cache, which another node may have outdated.
func (*disk) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, 0, fs.OK
}

// Read implements [fs.NodeReader].
func (d *disk) Read(_ context.Context, _ fs.FileHandle, buffer []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	n, err := syscall.Pread(int(d.image.Fd()), buffer, offset)
	return fuse.ReadResultData(buffer[:max(n, 0)]), fs.ToErrno(err)
}

// Write implements [fs.NodeWriter].
func (d *disk) Write(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	n, err := d.image.WriteAt(data, offset)
	return uint32(n), fs.ToErrno(err)
}

// Fsync implements [fs.NodeFsyncer]. The engine has no cache of its own.
func (*disk) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return fs.OK }
