//! Writes the values of AMQP's type system (AMQP 1.0, §1.6).

/// Appends values to a buffer, and counts them for the list or map that contains them.
#[derive(Debug)]
pub struct Writer<'a> {
    output: &'a mut Vec<u8>,
    count: u32,
}

impl<'a> Writer<'a> {
    pub fn new(output: &'a mut Vec<u8>) -> Self {
        Self { output, count: 0 }
    }

    /// A value that is encoded already.
    pub fn encoded(&mut self, value: &[u8]) -> &mut Self {
        self.output.extend_from_slice(value);
        self.count += 1;
        self
    }

    fn fixed(&mut self, code: u8, data: &[u8]) -> &mut Self {
        self.output.push(code);
        self.encoded(data)
    }

    fn variable(&mut self, code: u8, data: &[u8]) -> &mut Self {
        if let Ok(size) = u8::try_from(data.len()) {
            self.output.extend([code, size]);
        } else {
            self.output.push(code | 0x10);
            self.output.extend((data.len() as u32).to_be_bytes());
        }
        self.encoded(data)
    }

    pub fn nulls(&mut self, count: usize) -> &mut Self {
        (0..count).fold(self, |writer, _| writer.encoded(&[0x40]))
    }

    /// The value, or null.
    pub fn maybe<T>(
        &mut self,
        value: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => write(self, value),
            None => self.nulls(1),
        }
    }

    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.encoded(&[if value { 0x41 } else { 0x42 }])
    }

    pub fn ubyte(&mut self, value: u8) -> &mut Self {
        self.fixed(0x50, &[value])
    }

    pub fn ushort(&mut self, value: u16) -> &mut Self {
        self.fixed(0x60, &value.to_be_bytes())
    }

    pub fn uint(&mut self, value: u32) -> &mut Self {
        match u8::try_from(value) {
            Ok(small) => self.fixed(0x52, &[small]),
            Err(_) => self.fixed(0x70, &value.to_be_bytes()),
        }
    }

    pub fn ulong(&mut self, value: u64) -> &mut Self {
        self.fixed(0x80, &value.to_be_bytes())
    }

    pub fn int(&mut self, value: i32) -> &mut Self {
        self.fixed(0x71, &value.to_be_bytes())
    }

    pub fn long(&mut self, value: i64) -> &mut Self {
        self.fixed(0x81, &value.to_be_bytes())
    }

    /// Milliseconds since 1970.
    pub fn timestamp(&mut self, unix_ms: u64) -> &mut Self {
        self.fixed(0x83, &unix_ms.to_be_bytes())
    }

    pub fn uuid(&mut self, value: [u8; 16]) -> &mut Self {
        self.fixed(0x98, &value)
    }

    pub fn binary(&mut self, value: &[u8]) -> &mut Self {
        self.variable(0xa0, value)
    }

    pub fn string(&mut self, value: &str) -> &mut Self {
        self.variable(0xa1, value.as_bytes())
    }

    pub fn symbol(&mut self, value: &str) -> &mut Self {
        self.variable(0xa3, value.as_bytes())
    }

    /// The descriptor of the next value.
    pub fn described(&mut self, code: u8) -> &mut Self {
        self.output.extend([0x00, 0x53, code]);
        self
    }

    pub fn list(&mut self, elements: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        self.compound(0xd0, elements)
    }

    /// `pairs` writes keys and values in turn.
    pub fn map(&mut self, pairs: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        self.compound(0xd1, pairs)
    }

    /// An array of symbols of up to 255 bytes.
    pub fn symbols(&mut self, values: &[&str]) -> &mut Self {
        self.array(0xa3, values)
    }

    /// An array of strings of up to 255 bytes.
    pub fn strings(&mut self, values: &[String]) -> &mut Self {
        self.array(0xa1, values)
    }

    fn array(&mut self, code: u8, values: &[impl AsRef<str>]) -> &mut Self {
        self.compound(0xf0, |array| {
            array.output.push(code);
            for value in values.iter().map(AsRef::as_ref) {
                array.output.push(value.len() as u8);
                array.encoded(value.as_bytes());
            }
        })
    }

    fn compound(&mut self, code: u8, content: impl FnOnce(&mut Writer<'_>)) -> &mut Self {
        let size_at = self.output.len() + 1;
        self.fixed(code, &[0; 8]);
        let mut inner = Writer::new(self.output);
        content(&mut inner);
        let (count, size) = (inner.count, (self.output.len() - size_at - 4) as u32);
        self.output[size_at..size_at + 4].copy_from_slice(&size.to_be_bytes());
        self.output[size_at + 4..size_at + 8].copy_from_slice(&count.to_be_bytes());
        self
    }
}
