//! Unwinds a copied stack with the same tables that panics use.
#![expect(unsafe_code, reason = "the tables are in memory, where only the program's headers say")]

use super::sampler::{REGISTERS, Sample};
use addr2line::gimli::{
    BaseAddresses, CfaRule, EhFrame, EhFrameHdr, EndianSlice, NativeEndian, ParsedEhFrameHdr,
    Pointer, Register, RegisterRule, UnwindContext, UnwindSection,
};
use std::collections::HashMap;

/// The maximum stack depth.
const DEPTH_MAX: usize = 256;
/// Addresses whose unwind rules are cached.
const RULES_MAX: usize = 100_000;

/// The number of the stack pointer, and of the register with the return address, in DWARF.
#[cfg(target_arch = "x86_64")]
const SPECIAL: (usize, usize) = (7, 16);
#[cfg(target_arch = "aarch64")]
const SPECIAL: (usize, usize) = (31, 30);

/// The callee-saved registers.
#[cfg(target_arch = "x86_64")]
const KEPT: [usize; 6] = [3, 6, 12, 13, 14, 15];
#[cfg(target_arch = "aarch64")]
const KEPT: [usize; 12] = [19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30];

type Slice = EndianSlice<'static, NativeEndian>;

/// A loaded file: the program or a library.
pub(super) struct Module {
    /// What is added to the addresses in the file.
    pub(super) bias: u64,
    /// The file name; empty for the program.
    pub(super) name: String,
    /// The start and end address.
    range: (u64, u64),
    tables: Option<(ParsedEhFrameHdr<Slice>, EhFrame<Slice>, BaseAddresses)>,
}

/// How to get from a function to its caller.
#[derive(Clone, Copy)]
struct Rules {
    /// The caller's stack pointer: a register and what is added.
    frame: (usize, i64),
    /// The offsets of the saved registers from that stack pointer.
    kept: [Option<i64>; KEPT.len()],
    /// Where the return address is; `None`: still in its register.
    back: Option<i64>,
}

/// Finds callers.
pub(super) struct Unwinder {
    modules: Vec<Module>,
    context: UnwindContext<usize>,
    rules: HashMap<u64, Option<Rules>>,
}

impl Unwinder {
    pub(super) fn new() -> Self {
        let context = UnwindContext::new();
        Self { modules: modules(), context, rules: HashMap::new() }
    }

    /// The instruction of a sample and the return addresses of its callers.
    pub(super) fn stack(&mut self, sample: &Sample) -> Vec<u64> {
        let mut stack = vec![sample.instruction];
        let mut registers = sample.registers;
        let mut instruction = sample.instruction;
        while stack.len() < DEPTH_MAX {
            let Some(rules) = self.rules_at(instruction) else { break };
            let Some(back) = rules.step(&mut registers, sample) else { break };
            if back == 0 {
                break;
            }
            stack.push(back);
            // A call may be the last instruction of a function.
            instruction = back - 1;
        }

        stack
    }

    fn rules_at(&mut self, instruction: u64) -> Option<Rules> {
        if let Some(known) = self.rules.get(&instruction) {
            return *known;
        }

        let low = |module: &&Module| module.range.0;
        let high = |module: &&Module| module.range.1;
        let is_here = |module: &&Module| (low(module)..high(module)).contains(&instruction);
        let module = self.modules.iter().find(is_here);
        let rules = module.and_then(|module| module.rules(instruction, &mut self.context));
        if self.rules.len() < RULES_MAX {
            self.rules.insert(instruction, rules);
        }
        rules
    }
}

impl Module {
    pub(super) fn has(&self, address: u64) -> bool {
        (self.range.0..self.range.1).contains(&address)
    }

    fn rules(&self, instruction: u64, context: &mut UnwindContext<usize>) -> Option<Rules> {
        let (header, frames, bases) = self.tables.as_ref()?;
        let find = EhFrame::cie_from_offset;
        let entry = header.table()?.fde_for_address(frames, bases, instruction, find).ok()?;
        let row = entry.unwind_info_for_address(frames, bases, context, instruction).ok()?;
        let CfaRule::RegisterAndOffset { register, offset } = row.cfa() else { return None };
        let place = |number: usize| match row.register(Register(u16::try_from(number).ok()?)) {
            Some(RegisterRule::Offset(offset)) => Some(offset),
            _ => None,
        };
        let frame = (usize::from(register.0), *offset);
        Some(Rules { frame, kept: KEPT.map(place), back: place(SPECIAL.1) })
    }
}

impl Rules {
    /// Restores the caller's registers, and returns the return address.
    #[expect(clippy::host_endian_bytes, reason = "it is this machine's memory")]
    fn step(&self, registers: &mut [u64; REGISTERS], sample: &Sample) -> Option<u64> {
        let frame = registers.get(self.frame.0)?.checked_add_signed(self.frame.1)?;
        let read = |offset: i64| {
            let at = frame.checked_add_signed(offset)?.checked_sub(sample.stack_from)?;
            let at = usize::try_from(at).ok()?;
            let bytes = sample.stack().get(at..at.checked_add(8)?)?;
            Some(u64::from_ne_bytes(bytes.try_into().ok()?))
        };

        let back = match self.back {
            Some(offset) => read(offset)?,
            None => *registers.get(SPECIAL.1)?,
        };

        // Each caller's frame is further up, or the tables are not about this stack.
        if frame <= registers[SPECIAL.0] && self.back.is_some() {
            return None;
        }

        for (register, offset) in KEPT.into_iter().zip(self.kept) {
            if let Some(offset) = offset {
                registers[register] = read(offset)?;
            }
        }

        registers[SPECIAL.0] = frame;
        Some(back)
    }
}

/// The program and its libraries.
pub(super) fn modules() -> Vec<Module> {
    extern "C" fn add(
        info: *mut libc::dl_phdr_info,
        _: libc::size_t,
        modules: *mut libc::c_void,
    ) -> libc::c_int {
        // SAFETY: the loader passes valid headers, and `modules` as it was given below.
        unsafe { (*modules.cast::<Vec<Module>>()).extend(module(&*info)) };
        0
    }

    let mut modules: Vec<Module> = Vec::new();
    // SAFETY: `add` uses the pointer only during the call.
    unsafe { libc::dl_iterate_phdr(Some(add), (&raw mut modules).cast()) };
    modules
}

/// # Safety
/// The headers must be those of a file that stays loaded.
unsafe fn module(info: &libc::dl_phdr_info) -> Option<Module> {
    if info.dlpi_phdr.is_null() {
        return None;
    }
    let bias = info.dlpi_addr;

    // SAFETY: the loader's headers are so many.
    let headers =
        unsafe { std::slice::from_raw_parts(info.dlpi_phdr, usize::from(info.dlpi_phnum)) };
    let place = |header: &libc::Elf64_Phdr| {
        let start = bias.wrapping_add(header.p_vaddr);
        (start, start.wrapping_add(header.p_memsz))
    };
    let loaded: Vec<_> = headers.iter().filter(|h| h.p_type == libc::PT_LOAD).map(place).collect();
    let range = (loaded.iter().map(|l| l.0).min()?, loaded.iter().map(|l| l.1).max()?);
    let tables = headers.iter().find(|h| h.p_type == libc::PT_GNU_EH_FRAME).map(place);

    // SAFETY: as the caller promises, what the headers name is mapped and stays so.
    let tables = tables.and_then(|header| unsafe { tables_at(header, &loaded) });

    let name = if info.dlpi_name.is_null() {
        String::new()
    } else {
        // SAFETY: the loader's names end with a zero.
        unsafe { std::ffi::CStr::from_ptr(info.dlpi_name) }.to_string_lossy().into_owned()
    };
    Some(Module { bias, name, range, tables })
}

/// # Safety
/// The ranges must be mapped, readable and stay so.
unsafe fn tables_at(
    (header, header_end): (u64, u64),
    loaded: &[(u64, u64)],
) -> Option<(ParsedEhFrameHdr<Slice>, EhFrame<Slice>, BaseAddresses)> {
    // SAFETY: as the caller promises.
    let slice = |start: u64, end: u64| unsafe {
        std::slice::from_raw_parts(start as *const u8, (end - start) as usize)
    };
    let bases = BaseAddresses::default().set_eh_frame_hdr(header);
    let parsed = EhFrameHdr::new(slice(header, header_end), NativeEndian).parse(&bases, 8).ok()?;
    let Pointer::Direct(frames) = parsed.eh_frame_ptr() else { return None };
    let (_, end) = loaded.iter().find(|(start, end)| (*start..*end).contains(&frames))?;
    let bases = bases.set_eh_frame(frames);
    Some((parsed, EhFrame::new(slice(frames, *end), NativeEndian), bases))
}
