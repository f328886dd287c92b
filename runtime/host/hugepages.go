package host

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

const hugePagesDir = "/sys/kernel/mm/hugepages"

// hugePages returns the bytes in each of the kernel's huge page pools, by page size in bytes.
func hugePages() map[int64]int64 {
	pools := map[int64]int64{}
	entries, _ := os.ReadDir(hugePagesDir) // a kernel without huge pages has none
	for _, e := range entries {
		var kib int64
		if _, err := fmt.Sscanf(e.Name(), "hugepages-%dkB", &kib); err != nil {
			continue
		}
		if pages, err := strconv.ParseInt(readTrimmed(filepath.Join(hugePagesDir, e.Name(), "nr_hugepages")), 10, 64); err == nil {
			pools[kib<<10] = pages * (kib << 10)
		}
	}
	return pools
}

// addHugePages adds the pools to both lists, and subtracts them from the allocatable memory,
// because the kernel does not use them for ordinary pages.
func (f Facts) addHugePages(all, allocatable corev1.ResourceList) {
	memory := allocatable.Memory().Value()
	for size, bytes := range f.HugePages {
		name := corev1.ResourceName(corev1.ResourceHugePagesPrefix + resource.NewQuantity(size, resource.BinarySI).String())
		all[name] = *resource.NewQuantity(bytes, resource.BinarySI)
		allocatable[name] = all[name]
		memory -= bytes
	}
	allocatable[corev1.ResourceMemory] = *resource.NewQuantity(max(memory, 0), resource.BinarySI)
}
