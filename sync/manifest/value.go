package manifest

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Duration is a time span that is encoded like 1m30s, so that plans and diffs show it as users write it.
type Duration time.Duration

// MarshalText formats the span as time.Duration does.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText parses the output of MarshalText.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := time.ParseDuration(string(b))
	if err != nil {
		return fmt.Errorf("parse duration: %w", err)
	}
	*d = Duration(v)
	return nil
}

func (d Duration) String() string { return time.Duration(d).String() }

// Std returns the span as a time.Duration.
func (d Duration) Std() time.Duration { return time.Duration(d) }

// Bytes is an amount of memory or disk space. It is encoded in the largest binary unit that divides it.
type Bytes int64

var byteUnits = []struct {
	name string
	size int64
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// MarshalText returns a size such as 64MiB or 1GiB, or plain bytes such as 1500 if no unit divides it.
func (b Bytes) MarshalText() ([]byte, error) { return []byte(b.String()), nil }

func (b Bytes) String() string {
	for _, u := range byteUnits {
		if b != 0 && int64(b)%u.size == 0 {
			return strconv.FormatInt(int64(b)/u.size, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(b), 10)
}

// UnmarshalText parses the output of MarshalText.
func (b *Bytes) UnmarshalText(t []byte) error {
	s, size := string(t), int64(1)
	for _, u := range byteUnits {
		if n, ok := strings.CutSuffix(s, u.name); ok {
			s, size = n, u.size
			break
		}
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return fmt.Errorf("parse size: %w", err)
	}
	if n*size/size != n {
		return fmt.Errorf("parse size: %s overflows 64 bits", t)
	}
	*b = Bytes(n * size)
	return nil
}

// CPU is an amount of CPU in billionths of a core. It is encoded in cores, such as 0.5.
type CPU int64

// MarshalText returns the number of cores, with up to nine decimals.
func (c CPU) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

func (c CPU) String() string {
	sign := ""
	if c < 0 {
		sign, c = "-", -c
	}
	whole, frac := int64(c)/1e9, int64(c)%1e9
	if frac == 0 {
		return sign + strconv.FormatInt(whole, 10)
	}
	return sign + strings.TrimRight(fmt.Sprintf("%d.%09d", whole, frac), "0")
}

var errCPU = errors.New("must be a number of CPUs such as 0.5, with at most nine decimals")

// UnmarshalText parses the output of MarshalText.
func (c *CPU) UnmarshalText(t []byte) error {
	v, err := ParseCPU(string(t))
	*c = v
	return err
}

// ParseCPU parses a decimal number of cores without rounding.
func ParseCPU(s string) (CPU, error) {
	whole, frac, _ := strings.Cut(s, ".")
	neg := strings.HasPrefix(whole, "-")
	if whole == "" || whole == "-" {
		whole += "0"
	}
	w, err := strconv.ParseInt(whole, 10, 64)
	if err != nil || len(frac) > 9 || w > 1e9 || w < -1e9 {
		return 0, fmt.Errorf("parse %q: %w", s, errCPU)
	}
	var f uint64
	if frac != "" {
		if f, err = strconv.ParseUint(frac+strings.Repeat("0", 9-len(frac)), 10, 32); err != nil {
			return 0, fmt.Errorf("parse %q: %w", s, errCPU)
		}
	}
	if neg {
		return CPU(w*1e9 - int64(f)), nil
	}
	return CPU(w*1e9 + int64(f)), nil
}
