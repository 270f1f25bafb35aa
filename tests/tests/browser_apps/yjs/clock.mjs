// Lets a test move `Date.now` ahead. y-protocols keeps the function that it finds, so this is imported before it.

const now = Date.now;
let skippedMs = 0;
Date.now = () => now() + skippedMs;

export const skip = (ms) => (skippedMs += ms);
