package cgroup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestQoSClassWeightIsTheSumOfItsPods(t *testing.T) {
	for file, unified := range map[string]bool{"cpu/p/burstable/cpu.shares": false, "p/burstable/cpu.weight": true} {
		root := t.TempDir()
		dir, name := filepath.Split(file)
		if err := os.CopyFS(root, fstest.MapFS{file: {}, dir + "pod1/" + name: {Data: []byte("300\n")}, dir + "pod2/" + name: {Data: []byte("20\n")}}); err != nil {
			t.Fatal(err)
		}
		err := weigh(root, unified, "/p/burstable/pod1")
		if n, _ := readInt(filepath.Join(root, file)); err != nil || n != 320 {
			t.Errorf("%s: weight %d, %v; want 320", file, n, err)
		}
		err = errors.Join(os.RemoveAll(filepath.Join(root, dir, "pod1")), os.Truncate(filepath.Join(root, file), 0), weigh(root, unified, "/p/burstable/pod1"))
		if n, _ := readInt(filepath.Join(root, file)); err != nil || n != 20 {
			t.Errorf("%s after a pod has gone: %d, %v", file, n, err)
		}
		err = errors.Join(os.WriteFile(filepath.Join(root, dir, "cpu.idle"), []byte("1\n"), 0o644), os.RemoveAll(filepath.Join(root, dir, "pod2")), weigh(root, unified, "/p/burstable/pod2"))
		if n, _ := readInt(filepath.Join(root, file)); err != nil || n != 20 {
			t.Errorf("%s of an idle class, which the kernel refuses, is written: %d, %v", file, n, err)
		}
	}
}

func TestTheParentWeighsNoLessThanItsPods(t *testing.T) {
	for has, want := range map[string]int64{"1024": 8500, "9000": 9000} {
		root := t.TempDir()
		if err := os.CopyFS(root, fstest.MapFS{
			"cpu/p/cpu.shares": {Data: []byte(has)}, "cpu/p/burstable/cpu.shares": {Data: []byte("500")},
			"cpu/p/guaranteed/cpu.shares": {}, "cpu/p/guaranteed/pod1/cpu.shares": {Data: []byte("8000")},
		}); err != nil {
			t.Fatal(err)
		}
		err := weigh(root, false, "/p/guaranteed/pod1")
		if n, _ := readInt(filepath.Join(root, "cpu/p/cpu.shares")); err != nil || n != want {
			t.Errorf("from %s: %d, %v; want %d", has, n, err, want)
		}
	}
}
