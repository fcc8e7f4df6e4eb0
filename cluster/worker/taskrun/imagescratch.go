package taskrun

import "os"

const (
	// TargetSuffix names the file beside such a directory that holds its path in the container.
	TargetSuffix = ".target"
	// MaxScratchEntries limits the search for a written file in one directory.
	MaxScratchEntries = 1000
)

// MarkImageScratch records that a scratch directory stands for a VOLUME of the image.
func MarkImageScratch(dir, target string) error {
	if _, err := os.Stat(dir + TargetSuffix); err == nil { // its time is that of the task's first start
		return nil
	}
	return os.WriteFile(dir+TargetSuffix, []byte(target), 0o600)
}
