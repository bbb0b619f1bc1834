mod balance;
mod properties;
