package execs

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
)

// The layout of a record in the ring buffer.
const (
	maxAncestors = 32
	maxName      = 128
	maxPath      = 256
	maxArguments = 1024

	atUID        = 0
	atLevel      = 4  // of the PID namespace
	atArgsLength = 8  // before truncation
	atMounts     = 16 // inode number of the mount namespace
	atAncestors  = 24
	atName       = atAncestors + 4*maxAncestors
	atPath       = atName + maxName
	atArguments  = atPath + maxPath
	recordSize   = atArguments + maxArguments

	// maxCgroupDepth is how far below the parent cgroup a process is still seen.
	maxCgroupDepth = 16
)

// layout finds the offsets of kernel fields, which differ between builds. It keeps the first error.
type layout struct {
	types *btf.Spec
	err   error
}

// offset returns the offset in bytes of the first of the fields that a structure has.
func (l *layout) offset(structure string, fields ...string) int32 {
	candidates, err := l.types.AnyTypesByName(structure)
	for _, candidate := range candidates {
		for _, field := range fields {
			if at, ok := findField(candidate, field); ok {
				return int32(at.Bytes())
			}
		}
	}
	if l.err == nil {
		l.err = errors.Join(fmt.Errorf("the kernel has no %s.%s", structure, fields[0]), err)
	}
	return 0
}

// findField also looks inside anonymous structures and unions.
func findField(t btf.Type, name string) (btf.Bits, bool) {
	var members []btf.Member
	switch t := btf.UnderlyingType(t).(type) {
	case *btf.Struct:
		members = t.Members
	case *btf.Union:
		members = t.Members
	}
	for _, m := range members {
		if m.Name == name {
			return m.Offset, true
		} else if m.Name == "" {
			if at, ok := findField(m.Type, name); ok {
				return m.Offset + at, true
			}
		}
	}
	return 0, false
}

// pidsController returns the index of the pids controller among a task's cgroups.
func (l *layout) pidsController() int32 {
	var ids *btf.Enum
	if l.types.TypeByName("cgroup_subsys_id", &ids) == nil {
		for _, v := range ids.Values {
			if v.Name == "pids_cgrp_id" {
				return int32(v.Value)
			}
		}
	}
	l.err = errors.New("the kernel has no pids cgroup controller")
	return 0
}

// assembler builds a program whose failed reads yield zeros.
type assembler struct{ code asm.Instructions }

func (a *assembler) emit(code ...asm.Instruction) { a.code = append(a.code, code...) }

func (a *assembler) label(name string) { a.emit(asm.Mov.Imm(asm.R0, 0).WithSymbol(name)) }

// read copies size bytes from the address from+offset to to+at.
func (a *assembler) read(helper asm.BuiltinFunc, to asm.Register, at, size int32, from asm.Register, offset int32) {
	a.emit(asm.Mov.Reg(asm.R3, from), asm.Add.Imm(asm.R3, offset), asm.Mov.Reg(asm.R1, to), asm.Add.Imm(asm.R1, at),
		asm.Mov.Imm(asm.R2, size), helper.Call())
}

// follow loads the 64-bit value at the end of a chain of pointers.
func (a *assembler) follow(to, from asm.Register, offsets ...int32) {
	for _, offset := range offsets {
		a.read(asm.FnProbeReadKernel, asm.RFP, -8, 8, from, offset)
		a.emit(asm.LoadMem(to, asm.RFP, -8, asm.DWord))
		from = to
	}
}

// assemble returns the program for the tracepoint sched_process_exec. It records each exec in a cgroup below the one
// with the ID parent, and counts those for which the ring buffer has no room.
func assemble(types *btf.Spec, parent uint64, unified bool, ring, lost int) (asm.Instructions, error) {
	const task, binprm, node, record = asm.R6, asm.R7, asm.R8, asm.R9
	l, a := &layout{types: types}, &assembler{}
	a.emit(asm.LoadMem(task, asm.R1, 0, asm.DWord), asm.LoadMem(binprm, asm.R1, 16, asm.DWord))

	a.follow(node, task, l.offset("task_struct", "cgroups"))
	if unified {
		a.follow(node, node, l.offset("css_set", "dfl_cgrp"))
	} else {
		a.follow(node, node, l.offset("css_set", "subsys")+8*l.pidsController(), l.offset("cgroup_subsys_state", "cgroup"))
	}
	a.follow(node, node, l.offset("cgroup", "kn"))
	up, id := l.offset("kernfs_node", "__parent", "parent"), l.offset("kernfs_node", "id")
	for range maxCgroupDepth {
		a.follow(asm.R9, node, up)
		a.emit(asm.JEq.Imm(asm.R9, 0, "end"))
		a.follow(asm.R0, asm.R9, id)
		a.emit(asm.LoadImm(asm.R1, int64(parent), asm.DWord), asm.JEq.Reg(asm.R0, asm.R1, "watched"),
			asm.Mov.Reg(node, asm.R9))
	}
	a.emit(asm.Ja.Label("end"))

	a.label("watched")
	a.emit(asm.LoadMapPtr(asm.R1, ring), asm.Mov.Imm(asm.R2, recordSize), asm.Mov.Imm(asm.R3, 0),
		asm.FnRingbufReserve.Call(), asm.JEq.Imm(asm.R0, 0, "full"), asm.Mov.Reg(record, asm.R0),
		asm.FnGetCurrentUidGid.Call(), asm.StoreMem(record, atUID, asm.R0, asm.Word))
	a.follow(node, node, l.offset("kernfs_node", "name"))
	a.read(asm.FnProbeReadKernelStr, record, atName, maxName, node, 0)
	a.follow(asm.R0, binprm, l.offset("linux_binprm", "filename"))
	a.read(asm.FnProbeReadKernelStr, record, atPath, maxPath, asm.R0, 0)
	a.follow(asm.R0, task, l.offset("task_struct", "thread_pid"))
	a.read(asm.FnProbeReadKernel, record, atLevel, 4, asm.R0, l.offset("pid", "level"))
	a.follow(asm.R0, task, l.offset("task_struct", "nsproxy"), l.offset("nsproxy", "mnt_ns"))
	a.read(asm.FnProbeReadKernel, record, atMounts, 4, asm.R0, l.offset("mnt_namespace", "ns")+l.offset("ns_common", "inum"))

	const start, end = asm.R7, asm.R8
	a.follow(end, task, l.offset("task_struct", "mm"))
	a.follow(start, end, l.offset("mm_struct", "arg_start"))
	a.follow(end, end, l.offset("mm_struct", "arg_end"))
	a.emit(asm.Mov.Reg(asm.R2, end), asm.Sub.Reg(asm.R2, start), asm.StoreMem(record, atArgsLength, asm.R2, asm.DWord),
		asm.JLE.Imm(asm.R2, maxArguments, "arguments"), asm.Mov.Imm(asm.R2, maxArguments))
	a.label("arguments")
	a.emit(asm.Mov.Reg(asm.R1, record), asm.Add.Imm(asm.R1, atArguments), asm.Mov.Reg(asm.R3, start),
		asm.FnProbeReadUser.Call())

	tgid, realParent := l.offset("task_struct", "tgid"), l.offset("task_struct", "real_parent")
	for i := range int32(maxAncestors) {
		a.read(asm.FnProbeReadKernel, record, atAncestors+4*i, 4, task, tgid)
		a.emit(asm.LoadMem(asm.R0, record, int16(atAncestors+4*i), asm.Word), asm.JEq.Imm(asm.R0, 0, "submit"))
		a.follow(task, task, realParent)
	}
	a.label("submit")
	a.emit(asm.Mov.Reg(asm.R1, record), asm.Mov.Imm(asm.R2, 0), asm.FnRingbufSubmit.Call(), asm.Ja.Label("end"))

	a.label("full")
	a.emit(asm.LoadMapValue(asm.R1, lost, 0), asm.Mov.Imm(asm.R2, 1), asm.StoreXAdd(asm.R1, asm.R2, asm.DWord))
	a.label("end")
	a.emit(asm.Return())
	return a.code, l.err
}
